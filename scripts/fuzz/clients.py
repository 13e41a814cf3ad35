"""Fuzzes our own client with mutated answers from a node (H1)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from random import Random
from typing import Any

from paxoskv.client.arguments import Endpoint, Interval
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.connection import Connection
from paxoskv.client.transport.request_multiplexer import Channel
from paxoskv.client.transport.watch_events import WatchStream
from paxoskv.errors import PaxoskvError
from paxoskv.kv.command_schema import KINDS
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from scripts.fuzz import samples
from scripts.fuzz.noise import Noise, packed
from scripts.fuzz.pipe import Pipe
from scripts.fuzz.target import REFUSED, TAKEN, Finding, Tally, Target, shown

DEADLINE_S = 60.0
OPERATIONS = 20
WATCHES = 5
"""Calls and watches that are open at the same time."""
FRAMES_PER_CONNECTION = 50

_PARSERS: tuple[Callable[[tuple[Any, ...]], Any], ...] = (
    *map(reply_validation.reply_to, KINDS),
    reply_validation.get_answer,
    lambda answer: reply_validation.entries(reply_validation.range_answer(answer)[3], b"a"),
    reply_validation.lease_answer,
    reply_validation.leases_answer,
    reply_validation.status_answer,
)


async def client(noise: Noise, inputs: int, tally: Tally) -> None:
    """Every call must end with a result or a PaxoskvError, and every protocol error must close the connection."""
    channel = Channel(DEADLINE_S, OPERATIONS, Random(noise.rng.getrandbits(32)))
    calls = [asyncio.ensure_future(_call(channel, number)) for number in range(OPERATIONS)]
    for cut in range(WATCHES):
        channel.streams.open(WatchStream(Interval(b"", b""), 0, 1, cut))
    await asyncio.sleep(0)
    done = tally.inputs + inputs
    while tally.inputs < done:
        connection, pipe = Connection(Endpoint("127.0.0.1", 7301), channel), Pipe()
        pipe.connect(connection)
        if noise.rng.random() < 0.9:
            connection.data_received(frame(packed(samples.answers(noise.rng)[0])))
            channel.adopt(connection)
        await _say_noise(connection, channel, noise, done - tally.inputs, tally)
        connection.abort("enough")
        await asyncio.sleep(0)
    channel.close("enough")
    for outcome in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(outcome, BaseException) and not isinstance(outcome, PaxoskvError):
            raise Finding(f"a call ended with {outcome!r}") from outcome


async def _call(channel: Channel, number: int) -> None:
    """Call again as soon as a call ends, until the channel is closed."""
    parse = _PARSERS[number % len(_PARSERS)]
    deadline_s = asyncio.get_running_loop().time() + DEADLINE_S
    while not channel.closed_because:
        request = channel.request(parse, deadline_s, number % 2 == 0, protocol.STATUS)
        try:
            await channel.perform(request)
        except PaxoskvError:
            await asyncio.sleep(0)


async def _say_noise(connection: Connection, channel: Channel, noise: Noise, frames_max: int, tally: Tally) -> None:
    """Send mutated answers until the limit is reached or the client closes the connection."""
    for _ in range(min(frames_max, FRAMES_PER_CONNECTION)):
        valid = samples.answers(noise.rng, noise.rng.choice([*channel._open, *channel.streams._by_number]))
        framed = noise.frame(noise.payload(noise.rng.choice(valid if not connection.node else valid[2:])))
        try:
            for piece in noise.pieces(framed):
                if connection.is_open:
                    connection.data_received(piece)
            await asyncio.sleep(0)
        except Exception as error:
            raise Finding(f"{type(error).__name__}: {error}, out of frame {shown(framed)}") from error
        tally.count(TAKEN if connection.is_open else REFUSED)
        if not connection.is_open:
            return


CLIENTS = (Target("client", 500, client),)

"""What a client and all its views send through, and the keepalive by which no watch waits on a dead node (P20, P29)."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator
from contextlib import suppress
from typing import Any

from paxoskv.client import answers
from paxoskv.client.answers import SyncAnswer
from paxoskv.client.background import BackgroundTasks
from paxoskv.client.channel import Channel
from paxoskv.client.debts import Debts
from paxoskv.client.events import WatchStream
from paxoskv.client.keeper import Keeper
from paxoskv.client.login import PLAIN
from paxoskv.client.session import Writer
from paxoskv.errors import PaxoskvError, WrongLoop
from paxoskv.net import protocol

QUIET_S = 1.0
"""For so long watches may be told nothing before their node has to prove itself."""

_PROOF_TIMEOUT_S = 3.0


class WatchKeepalive:
    """Asks, while watches are open and nothing is heard, for a read of nothing that needs a quorum.

    A node that is cut off refuses it, one that stands still is silent: the channel leaves both of them, and the
    watches go on elsewhere. The answer of a good one says how far the watches have been told everything.
    """

    def __init__(self, channel: Channel, background: BackgroundTasks) -> None:
        self._channel = channel
        self._background = background
        self._loop = asyncio.get_running_loop()
        self._keeping: asyncio.Task[None] | None = None

    async def sync(self, deadline_s: float) -> SyncAnswer:
        """Return where the store stands now, and note that the watches have been told all up to there.

        deadline_s: loop time. Raises: PaxoskvError.
        """
        channel = self._channel
        request = channel.request(self._synced, deadline_s, False, protocol.SYNC, protocol.LINEARIZABLE)
        answer: SyncAnswer = await channel.perform(request)
        return answer

    def open(self, stream: WatchStream) -> None:
        """Begin a watch, and ask for signs of life while there is any. Raises: RuntimeError if the client is closed."""
        if self._channel.closed_because:
            raise RuntimeError(self._channel.closed_because)
        streams = self._channel.streams
        streams.open(stream)
        if self._channel.connection is None:
            self._channel.attention.set()
        if self._keeping is None:
            streams.confirmed_s = self._loop.time()
            self._keeping = self._background.begin(self._keep(), "keepalive")

    def close_stream(self, stream: WatchStream) -> None:
        """End a watch."""
        self._channel.streams.close(stream)
        if not len(self._channel.streams) and self._keeping is not None:
            self._keeping.cancel()
            self._keeping = None

    def refill(self, stream: WatchStream) -> None:
        """Something of a watch was read."""
        self._channel.streams.refill(stream)

    def tell_progress(self, stream: WatchStream) -> None:
        """Set `news` of a watch, once, as soon as it has been told everything up to a later revision."""
        self._channel.streams.tell_progress(stream)

    async def _keep(self) -> None:
        streams = self._channel.streams
        while True:
            quiet_s = self._loop.time() - streams.confirmed_s
            if quiet_s < QUIET_S:
                await asyncio.sleep(QUIET_S - quiet_s)
                continue
            with suppress(PaxoskvError):  # what fails has made the channel look elsewhere; the next try may not
                await self.sync(self._loop.time() + _PROOF_TIMEOUT_S)
            streams.confirmed_s = self._loop.time()

    def _synced(self, answer: tuple[Any, ...]) -> SyncAnswer:
        checked = answers.sync_answer(answer)
        self._channel.streams.on_progress(checked.revision, True)
        return checked


class Wire:
    """The parts of a client that work in its event loop, once it is entered.

    channel: sends and retries. writer: exactly once. keepalive: opens and closes watches. keeper: keeps leases alive.
    debts: gives back what was taken.
    entrance: how to get in.
    life: closes all of them when it is closed itself, as happens when nobody refers to this any more.
    """

    __slots__ = ("__weakref__", "_pid", "channel", "debts", "entrance", "keepalive", "keeper", "life", "loop", "writer")

    channel: Channel
    writer: Writer
    keepalive: WatchKeepalive
    keeper: Keeper
    debts: Debts

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self.entrance = PLAIN
        self.life: AsyncGenerator[None, None] | None = None
        self._pid = 0

    def __reduce_ex__(self, protocol: Any) -> str | tuple[Any, ...]:
        """Let a client that was not entered yet travel to another process. Raises: TypeError for any other."""
        if self.loop is not None:
            raise TypeError(
                "a connected client and its objects cannot be pickled: pass the endpoints and plain values, and"
                " connect in the other process"
            )
        return super().__reduce_ex__(protocol)

    def enter(self, loop: asyncio.AbstractEventLoop) -> None:
        """Work in this event loop, and in this process, from now on."""
        self.loop, self._pid = loop, os.getpid()

    def refuse_fork(self) -> None:
        """What is known about leases, and what a cache shows, stands still in a forked child.

        Raises: RuntimeError there.
        """
        if self._pid and os.getpid() != self._pid:
            raise RuntimeError("the client belongs to the process that forked this one: create a new one here")

    def now_s(self) -> float:
        """Return the loop's time: every call asks for it before it does anything else.

        Raises: WrongLoop in any other event loop, RuntimeError if the client is not entered.
        """
        running = asyncio.get_running_loop()
        if running is not self.loop:
            raise self._misuse()
        return running.time()

    def _misuse(self) -> RuntimeError:
        if self.loop is None:
            return RuntimeError(
                "the client is not entered: use `async with paxoskv.connect(...) as kv`, or `await kv.open()`"
            )
        return WrongLoop(
            "nothing was sent: the client was entered in another event loop, and works only there; "
            "for several threads use `paxoskv.sync`, or connect once in each loop"
        )

"""Exactly once: every write carries the number of its session and its own, the same ones on every retry (P25)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from random import Random

from paxoskv.client import answers
from paxoskv.client.answers import CROWDED, REFUSALS, Refusal, WriteAnswer, refused
from paxoskv.client.channel import Channel
from paxoskv.client.places import Places
from paxoskv.client.request import Parse, Request, backoff_s
from paxoskv.errors import InternalError, PaxoskvError, SessionExpired, Unavailable
from paxoskv.kv import commands, replies
from paxoskv.net import protocol

UNFINISHED_MAX = 1_000
"""Writes that go on at a time; a session keeps a few more replies than that. The others wait for their turn."""

SILENT_S_MAX = 1.0
"""The shortest time after which a cluster may forget an idle session: see `Writer.write`."""


class Session:
    """The sequence numbers of one session.

    acked: the highest number such that no write up to it will ever be sent again: its reply is here, or its caller
    has given up. The state machine may forget their replies, and refuses copies that come late.
    """

    __slots__ = ("_begun", "_finished", "acked", "id")

    def __init__(self, id: int) -> None:
        self.id = id
        self.acked = 0
        self._begun = 0
        self._finished: set[int] = set()

    def begin(self) -> int:
        """Return the number of a new write, from 1."""
        self._begun += 1
        return self._begun

    def command(self, seq: int, encode: Callable[..., bytes], args: tuple[object, ...]) -> bytes:
        """Return the write `seq`, encoded with what is acknowledged by now."""
        return encode(*(self.id, seq, self.acked) + args)  # noqa: RUF005 - unpacking builds a list first

    def finish(self, seq: int) -> None:
        """The write `seq`, begun here, will never be sent again. Once for each."""
        assert self.acked < seq <= self._begun, f"finished {seq}, outside {self.acked + 1}..{self._begun}"
        if seq != self.acked + 1:
            self._finished.add(seq)
            return
        self.acked = seq
        while self._finished and self.acked + 1 in self._finished:
            self.acked += 1
            self._finished.remove(self.acked)


class Writer:
    """Sends the writes of a client, under a session that it opens before the first one.

    Opening may be repeated freely: a session that nobody uses expires by itself.
    clock: monotonic seconds, of suspended time too.
    """

    def __init__(self, channel: Channel, random: Random, clock: Callable[[], float]) -> None:
        self._channel = channel
        self._random = random
        self._clock = clock
        self._heard_s = 0.0
        self._loop = asyncio.get_running_loop()
        self._session: Session | None = None
        self._opening = asyncio.Lock()
        self._places = Places(UNFINISHED_MAX)

    @property
    def is_closed(self) -> bool:
        """Whether nothing can be written any more."""
        return bool(self._channel.closed_because)

    async def write(
        self, deadline_s: float, parse: Parse, encode: Callable[..., bytes], args: tuple[object, ...]
    ) -> WriteAnswer:
        """Send the command `encode(session, seq, acked, *args)`; return its answer, applied or compare failed.

        After a long silence, as of a machine that was suspended, the connection may be dead and the session forgotten.
        A write that was lost with the one, and then finds the other expired, has an unknown outcome; so the connection
        has to prove itself before (P25).
        deadline_s: loop time. Raises: PaxoskvError.
        """
        if not self._places.try_take():
            await self._wait_for_turn(deadline_s)
        try:
            if self._session is not None and self._clock() - self._heard_s > SILENT_S_MAX:
                await self._prove_connection(deadline_s)
            while True:
                session = self._session or await self._opened(deadline_s)
                seq = session.begin()
                try:
                    command = session.command(seq, encode, args)
                    request = self._channel.request(parse, deadline_s, True, protocol.WRITE, command)
                    ballot, reply = await self._channel.perform(request)
                    if reply[0] in CROWDED:
                        encode_anew = partial(session.command, seq, encode, args)
                        ballot, reply = await self._wait_for_room(request, reply, encode_anew)
                finally:
                    session.finish(seq)
                self._heard_s = self._clock()
                if reply[0] == replies.APPLIED or reply[0] == replies.COMPARE_FAILED:
                    return ballot, reply
                self._on_rejected(reply, session, request)
        finally:
            self._places.leave()

    async def write_freely(self, deadline_s: float, parse: Parse, command: bytes) -> WriteAnswer:
        """Send a command that has no session, since carrying it out twice is harmless; return its answer, applied.

        It is urgent: a lease would end behind thousands of reads, and all writes wait for the opening of a session.
        deadline_s: loop time. Raises: PaxoskvError.
        """
        request = self._channel.request(parse, deadline_s, False, protocol.WRITE, command)
        request.is_urgent = True
        ballot, reply = await self._channel.perform(request)
        if reply[0] in CROWDED:
            ballot, reply = await self._wait_for_room(request, reply, lambda: command)
        if reply[0] in REFUSALS:
            raise refused(reply)
        if reply[0] != replies.APPLIED:
            raise InternalError(f"a write without a session was answered with code {reply[0]}")
        return ballot, reply

    async def close(self, deadline_s: float) -> None:
        """Close the session if a node can be asked to; otherwise it expires by itself."""
        session, self._session = self._session, None
        if session is None or self._channel.closed_because:
            return
        command = commands.close_session(session.id, session.begin(), session.acked)
        request = self._channel.request(answers.write_answer, deadline_s, True, protocol.WRITE, command)
        with contextlib.suppress(PaxoskvError):
            await self._channel.perform(request)

    async def _wait_for_turn(self, deadline_s: float) -> None:
        """Wait until fewer writes go on. Raises: Unavailable if that is not so in time."""
        try:
            await self._places.take(deadline_s)
        except TimeoutError:
            why = f"not sent in time: {UNFINISHED_MAX} earlier writes of this client are not done"
            raise Unavailable(why) from None

    async def _prove_connection(self, deadline_s: float) -> None:
        """Read nothing, which may be repeated freely: whatever connection answers is alive. Raises: PaxoskvError."""
        request = self._channel.request(answers.sync_answer, deadline_s, False, protocol.SYNC, protocol.STALE)
        await self._channel.perform(request)

    async def _opened(self, deadline_s: float) -> Session:
        """Return the session, opened by whoever comes first; if that one fails or goes away, by the next.

        Raises: Unavailable, if others are at it until the deadline; PaxoskvError.
        """
        try:
            async with asyncio.timeout_at(deadline_s):
                await self._opening.acquire()
        except TimeoutError:
            raise Unavailable("not sent in time: the session of this client is still being opened") from None
        try:
            if self._session is None:
                _, reply = await self.write_freely(
                    deadline_s, answers.reply_to(commands.OPEN_SESSION), commands.open_session()
                )
                self._session = Session(reply[3])
            return self._session
        finally:
            self._opening.release()

    async def _wait_for_room(self, request: Request, reply: replies.Reply, encode: Callable[[], bytes]) -> WriteAnswer:
        """Try again until the deadline, after a reply that the state machine has no room for the request.

        encode: makes the command anew. It has to say what is acknowledged by now: many writes that were begun at once
        know of no reply but their own, and would wait for one another's room for ever.
        """
        while True:
            request.turn_down(Refusal(protocol.OVERLOADED, CROWDED[reply[0]], 0.0))
            left_s = request.deadline_s - self._loop.time()
            await asyncio.sleep(min(backoff_s(request.retries, self._random), max(left_s, 0.0)))
            self._channel.reword(request, protocol.WRITE, encode())
            ballot, reply = await self._channel.repeat(request)
            if reply[0] not in CROWDED:
                return ballot, reply

    def _on_rejected(self, reply: replies.Reply, session: Session, request: Request) -> None:
        """Forget an expired session. Returns if the write surely was not executed and may be issued anew (P25).

        Raises: Refused, TooLarge if the store does not allow the write; SessionExpired if an earlier copy may have
        run before the session expired; InternalError.
        """
        code = reply[0]
        if code in REFUSALS:
            raise refused(reply)
        if code != replies.SESSION_EXPIRED:
            raise InternalError(f"a write of session {session.id} was answered with code {code}")
        if self._session is session:
            self._session = None
        if request.uncertain:
            raise SessionExpired(
                "the session expired before the outcome of the write was known: read before you continue"
            )

"""A barrier, at which every party waits until all have arrived."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Coroutine, Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import TracebackType
from typing import Any, NamedTuple, Self

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.arguments import Text, to_int, to_limit_s, to_patience_s
from paxoskv.client.lease import GIVE_UP_S
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client.tracing.decorators import Subject, traced
from paxoskv.client_process.caller_identity import Holder, acting_holder, noting_caller
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import BadRequest, BrokenBarrier, ClientClosed, Compacted, LeaseLost
from paxoskv.kv.recipe_keys.wait_queues import split
from paxoskv.recipes.barrier_party import MUST_FINISH, FinishingParty
from paxoskv.recipes.base.acquisitions_by_caller import Holders
from paxoskv.recipes.base.retry import ANSWER_S, asking, cancel_all, is_over, through_outages, unless_lost, until
from paxoskv.recipes.base.wait_queue import (
    QueuePosition,
    WaitQueue,
    described,
    directory,
    line_now,
    next_change,
    to_name,
    to_store,
)

log = Log(__name__)

PARTIES_MAX = 120
"""One transaction starts a round, and it has a compare for every party."""

_ROUND = b"round"
"""This key lists the members of a round. Any other key in the directory counts as a party."""

_REMEDY = "Discard the round's result, or let all parties repeat the round"


class _Seen(NamedTuple):
    """A key of a party, and the revision at which the party put it or last read it in the line."""

    key: bytes
    revision: int


class Barrier:
    """Its block begins when `parties` programs have entered, and ends when all of them have left.

        async with Barrier(kv, "phase-1", parties=3):
            ...

    Once all have left, the block raises BrokenBarrier if a party has raised an error in its block, died or lost its
    lease. A party in a block keeps its lease through an outage of the whole cluster, however long that lasts.

    A barrier is reusable. A party that is too late for one round joins the next. Create a new object for each party.
    Threads and tasks that share one are separate parties. Other code can `leave` for a party that has had the object to
    itself since its `enter`.

    timeout_s: how long the block waits for the others, on entry and on exit.
    all_must_finish: with False, this party neither reports its failure nor learns of another's, as with `enter` and
    `leave`. If it loses its lease, it counts as having left, and gets LeaseLost. True refuses `enter` and `leave`.
    party: a name that counts once in a round. Entering takes the place of a waiting party with the same name, and logs
    a warning. If that party is alive, it goes to the end of the line. A party without a name counts only if it is alive
    when the last one arrives, so one that has died delays the round for up to `ttl_s`.
    """

    def __init__(
        self,
        kv: Store,
        name: Text,
        parties: int,
        *,
        ttl_s: float = 10.0,
        timeout_s: float | None = None,
        all_must_finish: bool | None = None,
        party: Text | None = None,
    ) -> None:
        if not 1 <= to_int("number of parties", parties) <= PARTIES_MAX:
            raise BadRequest(f"a barrier of {parties} parties: choose from 1 to {PARTIES_MAX}")
        self._kv = to_store(kv)
        self._directory = directory(name, "barrier")
        self._what = described(self._directory)
        self._parties = parties
        self._ttl_s = ttl_s
        self._timeout_s = to_limit_s(timeout_s)
        self._all_must_finish = all_must_finish
        self._party = to_name("party", party)
        self._has_warned = False
        self._is_shared = False  # The last party to enter has found another one in this object.
        self._holders = Holders()

    def _subject(self) -> Subject:
        return self._kv, *split(self._directory)

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._what}>"

    @traced("enter")
    async def __aenter__(self) -> Self:
        must_finish = self._all_must_finish is None or self._all_must_finish
        place = await self._enter(FinishingParty if must_finish else QueuePosition, acting_holder(), self._timeout_s)
        place.is_in_block = True
        internals_for_recipes.begin_use(place.lease)
        return self

    @traced("leave")
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        place = self._holders.of_block(self._holders.places)
        if error is None and not internals_for_recipes.why_closed(self._kv):
            await self._leave(place, self._timeout_s)
            return
        if place is not None:
            await self._holders.remove(place).leave(GIVE_UP_S)
        if error is None:
            raise ClientClosed(f"the client is closed, so {self._what} cannot wait for the other parties to leave")

    @noting_caller
    def enter(self, timeout_s: float | None = None) -> Coroutine[Any, Any, None]:
        """Wait until all parties have arrived. Unlike a block, this party takes no part in reporting failures.

        Raises: TimeoutError if they do not arrive in time, in which case no round includes this party; its subclass
        NoAnswer if no node answered; LeaseLost if the others continued while this party was disconnected.
        """
        return self._enter_without_block(acting_holder(), timeout_s)

    @traced("leave")
    async def leave(self, timeout_s: float | None = None) -> None:
        """Leave, and wait until all parties of this round have left. Raises: TimeoutError, LeaseLost, after leaving."""
        self._refuse_without_block()
        inside = self._holders.held
        place = inside[0] if inside and not self._is_shared else self._holders.ours(self._holders.places)
        if place is not None and place.is_in_block:
            place.holder.refuse_others(self._what, "leave it inside its block. Let the block end instead")
        await self._leave(place, timeout_s)

    @traced("enter")
    async def _enter_without_block(self, me: Holder, timeout_s: float | None) -> None:
        self._refuse_without_block()
        await self._enter(QueuePosition, me, timeout_s)

    def _refuse_without_block(self) -> None:
        if self._all_must_finish:
            raise RuntimeError(
                f"{self._what} has all_must_finish, but `enter` and `leave` cannot tell whether the work has failed:"
                " use a `with` block"
            )

    async def _enter(self, kind: type[QueuePosition], me: Holder, timeout_s: float | None) -> QueuePosition:
        limit_s = to_limit_s(timeout_s)
        if self._holders.waits_for_itself(me):
            raise RuntimeError(f"{self._what} is already entered: create another object for a second party")
        until_s = until(limit_s)
        place = kind(self._kv, self._directory, self._ttl_s, self._what, me, self._party)
        self._is_shared = bool(self._holders.places)
        self._holders.add(place)
        try:
            async with asking(self._kv, self._what, until_s):
                if self._party:
                    await self._displace_namesakes()
                await place.enter()
                seen = [_Seen(place.key, place.created)]
                with self._warning_if_late(place, limit_s, "enter"):
                    place.has_turn = await place.persist(lambda: self._is_in(place, seen, until_s), until_s)
                if place.has_turn:
                    self._holders.give_turn(place)
                    place.hold(revision=seen[-1].revision)
                    if isinstance(place, FinishingParty):
                        place.stay()
        finally:
            if not place.has_turn:
                await self._holders.remove(place).leave(GIVE_UP_S)
        if not place.has_turn:
            raise TimeoutError(f"{self._what}: fewer than {self._parties} parties arrived within {limit_s:g} s")
        return place

    async def _leave(self, place: QueuePosition | None, timeout_s: float | None) -> None:
        patience_s = to_patience_s(timeout_s)
        internals_for_recipes.check_loop(self._kv)
        if place is None:
            raise RuntimeError(f"the barrier is not entered: enter {self._what} first")
        until_s = until(patience_s)
        if isinstance(place, FinishingParty):
            try:
                async with asking(self._kv, self._what, until_s):
                    await self._finish(place, patience_s, until_s)
            finally:
                await self._holders.remove(place).leave(GIVE_UP_S)
            return
        async with asking(self._kv, self._what, until_s):
            was_there = await self._holders.remove(place).leave()
            with self._warning_if_late(place, patience_s, "leave"):
                has_ended = await through_outages(self._kv, lambda: self._is_over(place.key, until_s), until_s)
        if not has_ended:
            raise self._others_are_late(patience_s)
        if not was_there:
            raise LeaseLost(f"{self._what} was lost before it was left: {place.why_lost}")

    async def _finish(self, place: FinishingParty, patience_s: float | None, until_s: float | None) -> None:
        """Count this party as finished, and wait until its round is over. Raises: BrokenBarrier, TimeoutError."""
        kv = self._kv
        line, now = await through_outages(kv, self._read, until_s)
        if all(entry.key != place.key for entry in line.entries):
            place.confirm_loss()
        if now is None or place.key not in _members(now, self._directory):
            raise BrokenBarrier(f"{self._what} is broken: its round has ended without this party. {_REMEDY}")
        # Another party may remove the round before this one looks again. A watch still gets its last version.
        watching = through_outages(kv, lambda: self._last_version(now, line.revision), None)
        last_version = asyncio.create_task(watching, name="paxoskv barrier")
        try:
            await through_outages(kv, lambda: place.finish(now), until_s)
            if not await through_outages(kv, lambda: self._is_over(place.key, until_s), until_s):
                raise self._others_are_late(patience_s)
            self._check_finished(await last_version)
        finally:
            await cancel_all(last_version)

    async def _last_version(self, round_entry: Entry, read_at: int) -> Entry:
        """Wait until a round is removed, and return what it was then. read_at: a revision at which it existed.

        Raises: BrokenBarrier if the removal was compacted.
        """
        key, revision = round_entry.key, read_at
        while True:
            try:
                # After a compaction, the next removal is this round's only if the round has outlived the gap.
                entry = round_entry if revision == read_at else (await self._kv.get(key, revision=revision)).entry
                if entry is None or entry.created != round_entry.created:
                    raise BrokenBarrier(
                        f"{self._what} may be broken: the end of its round is no longer in the history. {_REMEDY}"
                    )
                async with self._kv.watch(key=key, revision=revision + 1, previous=True, puts=False) as removals:
                    last = (await removals.next()).previous
            except Compacted as error:
                revision = error.revision
            else:
                assert last is not None, "the watch has asked for it"
                return last

    def _check_finished(self, ended: Entry) -> None:
        """Raises: BrokenBarrier unless the last version of a round has counted every party that must finish."""
        members = _members(ended, self._directory)
        expected = sum(key.endswith(MUST_FINISH) for key in members)
        if (failed := expected - (ended.version - 1)) > 0:
            raise BrokenBarrier(f"{self._what} is broken: {failed} of {len(members)} parties did not finish. {_REMEDY}")
        if expected < len(members) and not self._has_warned:
            self._has_warned = True
            message = (
                "%s: some parties cannot report a failure, because they use `enter` or all_must_finish=False."
                " Let all parties use a block with all_must_finish=True"
            )
            internals_for_recipes.warn(self._kv, log, message, self._what)

    def _others_are_late(self, patience_s: float | None) -> TimeoutError:
        return TimeoutError(f"{self._what}: other parties have not left after {patience_s:g} s")

    @contextmanager
    def _warning_if_late(self, place: QueuePosition, limit_s: float | None, call: str) -> Iterator[None]:
        with ExitStack() as timers:
            if limit_s is None and self._timeout_s is not None:
                timers.callback(place.warn_after(self._timeout_s, asyncio.get_running_loop().time(), call).cancel)
            yield

    async def _is_in(self, place: QueuePosition, seen: list[_Seen], until_s: float | None) -> bool:
        """Wait until a round with this party begins, or the deadline. Raises: LeaseLost if it missed its round.

        seen: the party's keys that a round may have included without its knowledge. This keeps the list up to date.
        """
        if seen[-1].key != place.key:
            seen.append(_Seen(place.key, place.created))
        for former in seen[:-1]:
            if await self._has_begun_without(former):
                place.has_left = True
                raise LeaseLost(
                    f"{self._what} was lost: this party was disconnected for more than {self._ttl_s:g} s, and the"
                    " others continued"
                )
        while True:
            line, now = await self._read()
            place.find(line.entries)
            seen[:] = [_Seen(place.key, line.revision)]
            if now is not None and place.key in _members(now, self._directory):
                return True
            patience_until_s = until_s
            if now is not None:
                has_moved = await self._has_ended(line, now)
            elif first := self._next_members(line):
                has_moved = await self._has_advanced(first, place)
                # All have come in time, the last perhaps with a timeout of 0. So their puts count as the cluster's
                # answer, and may use the time that `asking` allows for it, except what it takes to withdraw.
                patience_until_s = None if until_s is None else until_s + ANSWER_S - GIVE_UP_S
            else:
                has_moved = False
            is_late = not has_moved and not await self._has_changed(line, patience_until_s, place)
            if is_late and await self._has_withdrawn(place.key, now):
                return False

    async def _displace_namesakes(self) -> None:
        """Remove the waiting parties with this one's name. A live one joins the line again, and displaces nobody."""
        while True:
            line, now = await self._read()
            inside = set() if now is None else _members(now, self._directory)
            key = next((one.key for one in line.entries if one.value == self._party and one.key not in inside), None)
            if key is None:
                return
            if await self._has_withdrawn(key, now):
                message = "%s: another party with the name %.80r was waiting. This one takes its place"
                name = self._party.decode(errors="backslashreplace")
                internals_for_recipes.warn(self._kv, log, message, self._what, name)

    async def _has_withdrawn(self, key: bytes, now: Entry | None) -> bool:
        """Remove a party from the line, unless a round has begun since the last read, because that may include it.

        A round begins only while all its members are in the line. So no round includes a party that has given up.
        """
        name = self._directory + _ROUND
        unchanged = ops.absent(name) if now is None else ops.created(name, "=", now.created)
        return (await self._kv.txn(compare=[unchanged], then=[ops.delete(key)])).succeeded

    async def _is_over(self, key: bytes, until_s: float | None) -> bool:
        """Wait until the round of a party that has left is over, or until the deadline."""
        while True:
            line, now = await self._read()
            if now is None or key not in _members(now, self._directory):
                return True
            if not await self._has_ended(line, now) and not await self._has_changed(line, until_s):
                return False

    async def _has_begun_without(self, seen: _Seen) -> bool:
        """Whether a round that includes this party began after its last read, before it dropped out of the line."""
        revision = (await self._kv.sync()).revision
        if revision == seen.revision:
            return False
        with suppress(Compacted):  # unknown, so assume that it did
            async with self._kv.watch(key=self._directory + _ROUND, revision=seen.revision + 1) as watch:
                async for batch in watch.batches(progress=True):
                    rounds = [event.entry for event in batch.events if event.entry is not None]
                    if any(seen.key in _members(entry, self._directory) for entry in rounds):
                        return True
                    if batch.revision >= revision:
                        return False
        return True

    async def _read(self) -> tuple[WaitQueue, Entry | None]:
        """Return the present parties in order of arrival, and the current round."""
        line = await line_now(self._kv, self._directory, keys_only=False)
        now = [entry for entry in line.entries if entry.key == self._directory + _ROUND]
        present = [entry for entry in line.entries if entry.key != self._directory + _ROUND]
        return WaitQueue(present, line.revision), now[0] if now else None

    def _next_members(self, line: WaitQueue) -> list[Entry]:
        """Return the earliest parties in order of arrival, if there are enough for a round, and otherwise none."""
        earliest: dict[bytes | int, Entry] = {}
        for at, entry in enumerate(line.entries):
            earliest.setdefault(entry.value or at, entry)  # The value is the party's name, if it has one.
        return list(earliest.values())[: self._parties] if len(earliest) >= self._parties else []

    async def _has_advanced(self, first: list[Entry], place: QueuePosition) -> bool:
        """Start the round of these parties, or show that this one is alive. Return False if others must show that.

        The key of a dead party stays for `ttl_s`, and without a name nothing tells that a later key is its restart. So
        each such party puts its key again once the last has arrived. Then any party may start the round.
        """
        all_there = [ops.created(entry.key, "=", entry.created) for entry in first]
        silent = [entry.key for entry in first if not entry.value and entry.modified < first[-1].created]
        if not silent:
            names = json.dumps([entry.key.removeprefix(self._directory).decode() for entry in first])
            key = self._directory + _ROUND
            await self._kv.txn(compare=[ops.absent(key), *all_there], then=[ops.put(key, names)])
        elif place.key in silent:  # A put that is applied late must not count for parties that have come since.
            await self._kv.txn(compare=all_there, then=[ops.put(place.key, b"", lease=place.lease)])
        else:
            return False
        return True

    async def _has_ended(self, line: WaitQueue, now: Entry) -> bool:
        """Remove a round all of whose members have left, so that the next one can begin."""
        members = _members(now, self._directory)
        if any(entry.key in members for entry in line.entries):
            return False
        await self._kv.txn(
            compare=[ops.created(now.key, "=", now.created)],
            then=[ops.delete(now.key)],
        )
        return True

    async def _has_changed(self, line: WaitQueue, until_s: float | None, place: QueuePosition | None = None) -> bool:
        """Wait until a party arrives or leaves, or until the deadline. Raises: LeaseLost if the place is lost."""
        if is_over(until_s):
            return False
        change = next_change(self._kv, self._directory, line.revision)
        with suppress(TimeoutError):  # then read for the last time
            async with asyncio.timeout_at(until_s):
                await (change if place is None else unless_lost(place.lease, change))
        return True


def _members(now: Entry, directory_: bytes) -> set[bytes]:
    """Return the keys of a round's members."""
    return {directory_ + name.encode() for name in json.loads(now.value)}

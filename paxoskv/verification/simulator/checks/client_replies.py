"""Checks every answer to a client as it arrives (I4, I6, I9).

Every answer names the slot at which it is true, which gives the order of all operations. Two checks remain: each answer
must match the model at its slot, and no operation may come before one that was complete when it began. If both pass,
that order is a linearization. At the end, the black-box checker judges the same history without using the slots.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate

from paxoskv.client.results import Entry
from paxoskv.errors import (
    FutureRevision,
    LeaseExists,
    LeaseNotFound,
    NotANumber,
    NumberOverflow,
    PaxoskvError,
    TooLarge,
    TooManyLeaseKeys,
    TooManyLeases,
)
from paxoskv.kv import commands, replies
from paxoskv.node.client_port import reads
from paxoskv.verification.checker import HistoryWriter, judge
from paxoskv.verification.simulator.plans.quota import QuotaCheck
from paxoskv.verification.simulator.reference.model import Deed, Done, Model
from paxoskv.verification.simulator.reference.model_history import Question, Record
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World

_MARKS = {
    "overloaded": "overloaded",
    "in flight on this node": "overloaded",
    "had no room for it": "no room on the links",
    "the leader was lost before it answered": "forwarded write loses its leader",
    "cancelled": "operation cancelled",
}
"""Part of an error message -> mark."""

_CODES: dict[type[PaxoskvError], tuple[int, ...]] = {
    LeaseNotFound: (replies.LEASE_NOT_FOUND,),
    LeaseExists: (replies.LEASE_EXISTS,),
    TooManyLeases: (replies.TOO_MANY_LEASES,),
    TooManyLeaseKeys: (replies.TOO_MANY_LEASE_KEYS,),
    NotANumber: (replies.NOT_A_NUMBER,),
    NumberOverflow: (replies.NUMBER_OVERFLOW,),
    FutureRevision: (replies.FUTURE_REVISION,),
    TooLarge: (replies.VALUE_TOO_LARGE, replies.TOO_MANY_KEYS, replies.REPLY_TOO_LARGE),
}
"""What a client raises -> what the store may have answered."""


@dataclass(frozen=True, slots=True)
class PendingOperation:
    """An operation under way.

    f: put, get, delete or cas; incr, append or write; range, past or lease.
    process: in the history, -1 if it is not in it. floor: highest slot of an operation that was complete at its
    invocation. value: what it writes, unique; b"" if nothing. strict: whether it must be linearizable.
    deed: the command of a write, as it appears in the log.
    """

    process: int
    f: str
    key: bytes
    value: bytes
    floor: int
    strict: bool
    deed: Deed = ()

    @property
    def is_write(self) -> bool:
        """Whether it has a slot of its own."""
        return bool(self.deed)


class Judge:
    """Receives every invocation and every outcome.

    done, failed, unknown: the number of operations with each outcome. leases: the granted ones, for use by all
    programs. quota: the check of a run with a small quota.
    """

    def __init__(self, world: World, model: Model, marks: Marks) -> None:
        self.done = self.failed = self.unknown = 0
        self.model = model
        self.leases: list[int] = []
        self.quota: QuotaCheck | None = None
        self._world = world
        self.marks = marks
        self._history = HistoryWriter()
        self._ledger = Ledger()
        self._floor = 0
        self._refused: dict[bytes, None] = {}

    @property
    def applied_slot(self) -> int:
        """The highest slot that any node has applied."""
        return self.model.applied_slot

    @property
    def floor(self) -> int:
        """The highest slot of an operation that is complete."""
        return self._floor

    def new_process(self) -> int:
        """Return a number for a client that does one operation at a time."""
        return self._history.new_process()

    # Invocations

    def invoke(
        self, process: int, f: str, key: bytes, value: bytes = b"", expected: bytes | None = None, strict: bool = True
    ) -> PendingOperation:
        """A put, get, delete, cas or range begins. All but a range are also recorded for the black-box checker."""
        recorded = strict and f != "range"
        if recorded:
            written = (expected, value) if f == "cas" else value or None
            self._history.invoke(process, f, key, written, time_ns=self._time_ns())
        return self._opened(process if recorded else -1, f, key, value, strict, _deed(f, key, value, expected))

    def attempt(self, f: str, key: bytes, value: bytes, deed: Deed) -> PendingOperation:
        """A write begins that is checked only against the log.

        f: "write", or incr or append of a key reserved for it.
        """
        return self._opened(-1, f, key, value, True, deed)

    def ask(self, f: str, key: bytes = b"", strict: bool = True) -> PendingOperation:
        """A read begins that is checked only against the log."""
        return self._opened(-1, f, key, b"", strict, ())

    def last_value(self, key: bytes) -> bytes | None:
        """Return what a key holds after the newest slot: a good guess for a compare-and-set."""
        record = self.model.record_at(key, self.model.applied_slot)
        return None if record is None else record[0]

    # Without an answer

    def fail(self, op: PendingOperation, error: str) -> None:
        """An operation was certainly not applied."""
        self.failed += 1
        self._look_for_marks(error)
        self._tell(op, f"was not applied: {error}")
        if "the store is full" in error:
            if self.quota is None:
                self._fail("P60", f"{op.f} of {op.key!r} was refused in a run without a quota: {error}")
            else:
                self.quota.refused(op.deed, op.floor)
        if op.value:
            if op.value in self.model.written:
                self._fail("I6", f"the write of {op.value!r} was executed, but was reported as not applied: {error}")
            self._refused[op.value] = None
        if op.process >= 0:
            self._history.fail(op.process, time_ns=self._time_ns(), error=error)

    def lose(self, op: PendingOperation, error: str) -> bool:
        """An operation may have happened. Return whether its process has to continue under a new number."""
        self.unknown += 1
        self._look_for_marks(error)
        self._tell(op, f"may have been applied: {error}")
        if op.f == "incr":
            self._ledger.add(op.key, op.deed[2], is_sure=False)
        elif op.f == "append":
            self._ledger.append(op.key, op.value, None)
        if op.process >= 0:
            self._history.info(op.process, time_ns=self._time_ns(), error=error)
        return op.process >= 0

    # Writes

    def wrote(self, op: PendingOperation, reply: replies.Reply) -> None:
        """A write was answered."""
        code, revision, slot = reply[:3]
        if self._check_slot(op, slot):
            self._claim(op, [one for one in self._executed(op) if one.slot == slot and one.reply == reply], reply)
        if op.f == "incr":
            self._ledger.add(op.key, op.deed[2], is_sure=True)
        elif op.f == "append":
            self._ledger.append(op.key, op.value, revision)
        if op.process >= 0 and code == replies.APPLIED:
            self._history.ok(op.process, time_ns=self._time_ns(), revision=revision, slot=slot)
        elif op.process >= 0:
            self._history.fail(op.process, time_ns=self._time_ns(), revision=revision, slot=slot)

    def refused(self, op: PendingOperation, error: PaxoskvError) -> None:
        """A write was answered with a refusal, which names no slot; index: of the operation of a transaction."""
        self.done += 1
        self._tell(op, f"is refused: {error!r}")
        codes = _CODES.get(type(error), ())
        index = getattr(error, "operation", None)
        fitting = [
            one
            for one in self._executed(op)
            if one.slot > op.floor and one.reply[0] in codes and (index is None or one.reply[3:] == (index,))
        ]
        self._claim(op, fitting, error)

    def _executed(self, op: PendingOperation) -> list[Done]:
        return [one for one in self.model.done.get(op.deed, ()) if not one.is_claimed]

    def _claim(self, op: PendingOperation, fitting: list[Done], told: object) -> None:
        """Match an answer to an execution. Two answers for one execution mean that a write was lost (I6, I9)."""
        if fitting:
            fitting[0].is_claimed = True
            return
        stands = [(one.slot, one.reply, one.is_claimed) for one in self.model.done.get(op.deed, ())]
        self._fail("I4", f"{op.f} {op.deed!r:.200} was answered {told!r:.200}, but the log has {stands!r:.300}")

    # Reads

    def read(self, op: PendingOperation, revision: int, slot: int, record: Record | None) -> None:
        """A get was answered."""
        if self._check_slot(op, slot):
            expected = self.model.record_at(op.key, slot)
            if record != expected or revision != self.model.revision_at(slot):
                told = f"{record!r:.200} at revision {revision}"
                self._fail("I4", f"get of {op.key!r} was answered {told}, but at slot {slot} it was {expected!r:.200}")
        if op.process >= 0:
            value = None if record is None else record[0]
            self._history.ok(op.process, value, time_ns=self._time_ns(), revision=revision, slot=slot)

    def read_past(self, op: PendingOperation, asked: int, slot: int, record: Record | None) -> None:
        """A get at a past revision was answered."""
        if self._check_slot(op, slot) and self._check_readable(op, asked, slot):
            expected = self.model.past.record_in(op.key, asked)
            if record != expected:
                told = f"{record!r:.200} for revision {asked}"
                self._fail("I4", f"get of {op.key!r} was answered {told}, expected {expected!r:.200}")

    def read_many(
        self, op: PendingOperation, revision: int, slot: int, keys: Sequence[bytes], found: dict[bytes, Entry]
    ) -> None:
        """Several keys were read at one revision."""
        if self._check_slot(op, slot):
            records = [None if key not in found else tuple(found[key][1:]) for key in keys]
            expected = [self.model.past.record_in(key, revision) for key in keys]
            if records != expected or revision != self.model.revision_at(slot):
                self._fail("I4", f"{keys} were {records!r:.200} at revision {revision}, not {expected!r:.200}")

    def ranged(
        self, op: PendingOperation, slot: int, entries: list[tuple[bytes, Record]], limit: int, more: bool
    ) -> None:
        """A range over all keys, as they are, was answered."""
        if slot <= self.model.applied_slot:
            self.paged(op, Question(limit=limit), self.model.revision_at(slot), slot, entries, more)
        else:
            self._check_slot(op, slot)

    def paged(
        self,
        op: PendingOperation,
        question: Question,
        revision: int,
        slot: int,
        entries: list[tuple[bytes, Record]],
        more: bool,
        last_slot: int = 0,
        bound: bytes | None = None,
    ) -> None:
        """The first entries of a range were returned, all of one revision. more: others follow, or may follow.

        last_slot: that of the last page, if there were several. bound: where its continuation goes on.
        """
        if not (self._check_slot(op, slot) and self._check_readable(op, question.revision, slot)):
            return
        if revision != (self.model.revision_at(slot) if question.revision is None else question.revision):
            self._fail("I4", f"{question} was read at revision {revision}, at slot {slot}")
            return
        expected = question.answer(self.model.past, revision)
        is_complete = len(entries) == len(expected)
        leaves_out = not more and not is_complete
        # Once the store has changed, a later page reads the past. It may then stop at a key that did not exist yet.
        is_past = last_slot > 0 and self.model.revision_at(min(last_slot, self.model.applied_slot)) > revision
        is_idle = question.is_plain and not is_past and more and (is_complete or not entries)
        if bound is not None:  # in any case, the continuation has to lead to exactly the other entries
            rest = [one for one in expected if (one[0] < bound) == question.descending]
            leaves_out |= rest != expected[len(entries) :]
        if entries != expected[: len(entries)] or leaves_out or is_idle or len(entries) > question.limit:
            told = f"{entries!r:.300}{', more follow' if more else ''}"
            self._fail("I4", f"{question} at revision {revision} was answered {told}, expected {expected!r:.300}")

    def counted(self, op: PendingOperation, question: Question, revision: int, slot: int, keys: int) -> None:
        """The keys of a range were counted."""
        if not self._check_slot(op, slot):
            return
        expected = len(question.answer(self.model.past, revision))
        if keys != expected or not self.model.revision_at(op.floor) <= revision <= self.model.revision_at(slot):
            self._fail("I4", f"{question} at revision {revision} has {expected} keys, but the answer was {keys}")

    def cannot_read(self, op: PendingOperation, asked: int | None, oldest: int | None) -> None:
        """A revision could not be read. oldest: the oldest readable one; None if the revision does not exist yet."""
        self.done += 1
        if asked is None:
            self._fail("P29", "a read of the current revision was refused")
            return
        if oldest is None:
            if op.strict and asked <= self.model.revision_at(op.floor):
                self._fail("P29", f"revision {asked} was refused as a future one, but existed in slot {op.floor}")
            return
        self.marks.hit("read of a compacted revision")
        if asked >= oldest or oldest not in self.model.forgotten:
            self._fail("P29", f"revision {asked} was refused as compacted, but no compaction to {oldest} explains it")

    def _check_readable(self, op: PendingOperation, asked: int | None, slot: int) -> bool:
        """A revision that was compacted by then is not readable on any node."""
        if asked is None or asked >= self.model.compacted_at(slot):
            return True
        self._fail("P29", f"{op.f} was answered at revision {asked}, compacted up to {self.model.compacted_at(slot)}")
        return False

    # Leases: these answers name no slot

    def renewed(self, op: PendingOperation, lease: int, ttl_ms: int) -> None:
        """A lease was kept alive. A `ttl_ms` of 0 says that it does not exist."""
        self.done += 1
        leases = self.model.leases
        if not ttl_ms and op.floor < leases.ended.get(lease, 0):
            self.marks.hit("lease gone while its owner asked for more time")
        if ttl_ms and leases.ended.get(lease, op.floor + 1) <= op.floor:
            self._fail("I8", f"lease {lease} was kept alive after its end in slot {leases.ended[lease]}")
        if not ttl_ms and lease in leases.alive and leases.granted[lease] <= op.floor:
            self._fail("I8", f"lease {lease} was reported as gone, but still exists")

    def looked_up(self, op: PendingOperation, lease: int, keys: tuple[bytes, ...]) -> None:
        """A lease was looked up, and the keys that it holds."""
        self.done += 1
        slots = range(op.floor, self.model.applied_slot + 1)
        held = [self.model.held_at(lease, slot) for slot in slots if self.model.leases.was_alive(lease, slot)]
        if not are_pages_of(list(keys), held):
            self._fail("I8", f"lease {lease} was reported with the keys {keys}, which it did not have in slots {slots}")

    def holds(self, lease: int, left_s: float) -> None:
        """A program is sure that its lease lives for `left_s` more, by its own clock (P24, P26)."""
        if lease not in self.model.leases.alive and left_s >= self._world.gains.of_lease.get(lease, 0.0):
            self._fail("I8", f"lease {lease} is gone, but its owner considered it valid for {left_s:.3f} s more")

    # The end

    def complain(self, what: str) -> None:
        """A program has received an impossible answer."""
        self._fail("I4", what)

    def finish(self) -> None:
        """The run is over. Run the black-box checker, and check that no refused write was executed."""
        executed = [value for value in self._refused if value in self.model.written]
        if executed:
            self._fail("I6", f"writes that clients were told had failed were executed later: {executed[:5]}")
        for error in self._ledger.errors(self.model):
            self._fail("I6", error)
        verdict = judge(self._history.operations())
        if verdict.linearizable is not True:
            self._fail("I4", f"the history is {'undecided' if verdict.linearizable is None else 'not linearizable'}")

    def _opened(self, process: int, f: str, key: bytes, value: bytes, strict: bool, deed: Deed) -> PendingOperation:
        op = PendingOperation(process, f, key, value, self._floor, strict, deed)
        self._tell(op, "asks")
        return op

    def _check_slot(self, op: PendingOperation, slot: int) -> bool:
        """Check that an answer's slot respects real time (I4). Return whether the model knows the slot."""
        self.done += 1
        self._tell(op, f"is done, slot {slot}")
        if slot > self.model.applied_slot:
            self._fail("I4", f"{op.f} of {op.key!r} was answered from slot {slot}, which no node has applied")
            return False
        if not op.strict:
            return True
        if slot < op.floor + op.is_write:
            self._fail("I4", f"{op.f} of {op.key!r} is in slot {slot}, but began after slot {op.floor} was complete")
        self._floor = max(self._floor, slot)
        return True

    def _look_for_marks(self, error: str) -> None:
        for part, mark in _MARKS.items():
            if part in error:
                self.marks.hit(mark)

    def _tell(self, op: PendingOperation, what: str) -> None:
        if self._world.telling:
            value = op.value.decode()
            self._world.tell(f"client {op.process}: {op.f} {op.key.decode()} {value} {what}")

    def _time_ns(self) -> int:
        return int(self._world.now * 1e9)

    def _fail(self, rule: str, message: str) -> None:
        self._world.fail(rule, message)


def _deed(f: str, key: bytes, value: bytes, expected: bytes | None) -> Deed:
    """Return the command of a put, delete or cas, as it appears in the log."""
    if f == "put":
        return (commands.PUT, key, value, 0)
    if f == "delete":
        return (commands.DELETE, key)
    if f != "cas":
        return ()
    return (commands.CAS, key, value, commands.ABSENT if expected is None else commands.EXPECT_VALUE, expected)


# Checks exactly-once execution by totals: final counters and texts must match the answers to clients (I6, P25)


class Ledger:
    """The acknowledged and the uncertain additions to keys that nothing else changes."""

    def __init__(self) -> None:
        self._added: dict[bytes, int] = defaultdict(int)
        self._perhaps_added: dict[bytes, list[int]] = defaultdict(list)
        self._appended: dict[bytes, list[tuple[int, bytes]]] = defaultdict(list)
        self._perhaps_appended: dict[bytes, list[bytes]] = defaultdict(list)

    def add(self, key: bytes, delta: int, is_sure: bool) -> None:
        """A counter was added to, or may have been."""
        if is_sure:
            self._added[key] += delta
        else:
            self._perhaps_added[key].append(delta)

    def append(self, key: bytes, text: bytes, revision: int | None) -> None:
        """Record an append. revision: None if its outcome is unknown."""
        if revision is None:
            self._perhaps_appended[key].append(text)
        else:
            self._appended[key].append((revision, text))

    def errors(self, model: Model) -> Iterator[str]:
        """Yield what does not add up."""
        for key in {**self._added, **self._perhaps_added}:
            record = model.record_at(key, model.applied_slot)
            extra = (0 if record is None else int(record[0])) - self._added[key]
            perhaps = self._perhaps_added[key]
            if not sum(d for d in perhaps if d < 0) <= extra <= sum(d for d in perhaps if d > 0):
                yield f"counter {key!r} is off by {extra}: acknowledged {self._added[key]}, uncertain {perhaps}"
        for key in {**self._appended, **self._perhaps_appended}:
            yield from self._text_errors(key, model)

    def _text_errors(self, key: bytes, model: Model) -> Iterator[str]:
        record = model.record_at(key, model.applied_slot)
        text = b"" if record is None else record[0]
        order = [text.find(piece) for _, piece in sorted(self._appended[key])]
        if order != sorted(order) or -1 in order:
            yield f"text {key!r} is {text!r:.300}, but the appends were {sorted(self._appended[key])!r:.300}"
        pieces = [piece for _, piece in self._appended[key]]
        for piece in (*pieces, *self._perhaps_appended[key]):
            if text.count(piece) > 1:
                yield f"text {key!r} holds {piece!r} {text.count(piece)} times"
        left = len(text) - sum(map(len, pieces))
        if left > sum(len(piece) for piece in self._perhaps_appended[key]):
            yield f"text {key!r} holds more than was appended: {text!r:.300}"


def are_pages_of(keys: list[bytes], states: list[list[bytes]], after: bytes = b"") -> bool:
    """Whether keys are what full pages and a last one find, if each is read in the same state or a later one."""
    keys_max, bytes_max = reads.PAGE_KEYS_MAX, reads.PAGE_BYTES_MAX  # type: ignore[attr-defined]  # the knobs
    for at, state in enumerate(states):
        rest = [key for key in state if key > after]
        if rest == keys:
            return True
        sizes = accumulate(map(len, rest[:keys_max]))
        full = max(1, sum(size <= bytes_max for size in sizes))
        if len(rest) > full and rest[:full] == keys[:full] and are_pages_of(keys[full:], states[at:], rest[full - 1]):
            return True
    return False

"""Checks the order that the replies themselves claim, across all keys: one revision for every change.

No search is needed if replies carry `revision` and `slot`. When the operations are executed in the order of their
revisions, every reply must agree. No operation may carry a lower position than one that completed before it began. This
finds errors that single keys do not show: a wrong order across keys, and a revision that is used twice.

`revision` is a change's own revision. For an operation that changed nothing, it is the store's revision at that time.
`slot` is where a command was applied, and is the same for a whole batch. For a get, it is the last applied slot.

A change (a put, an append, a successful cas, a delete of an existing key) has its own revision. An operation that
changes nothing carries the current revision of the store, so it comes after the change with that revision. Writes
without a revision, mostly of unknown outcome, may have happened between two known revisions, if enough unused revisions
lie between them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

from paxoskv.verification.checker.events import DELETE, GET
from paxoskv.verification.checker.formatting import held_text, operation_text, value_text
from paxoskv.verification.checker.history import Operation, end_of, revision_of
from paxoskv.verification.checker.model import REFUSED, Group, State, model_for
from paxoskv.verification.checker.unknown_outcomes import Frontier, noticeable, twins_of

OK = "ok"
VIOLATED = "violated"
ABSENT = "absent"
UNDECIDED = "undecided"

DISORDERS_MAX = 20
"""The most violations that are kept. One is enough to reject a history."""

WAYS_MAX = 5_000
"""The replay gives up when there are more ways than this to place the writes without a revision."""

Chain = tuple["Chain", tuple[Operation, ...]] | None
"""The operations so far, as a linked list with the latest at the head."""


class OrderViolation(NamedTuple):
    """Operations whose revisions or slots contradict what happened.

    kind: wrong reply, shared revision, real time or slot. why: a sentence.
    """

    kind: str
    why: str
    operations: tuple[Operation, ...]


class RevisionReport(NamedTuple):
    """The result of the check of revisions.

    status: OK, VIOLATED, ABSENT if no reply carries a revision, or UNDECIDED if there were too many unknown outcomes.
    checked: the operations that carry a revision. orders: the claimed order of each key whose replies agree.
    """

    status: str
    checked: int
    disorders: tuple[OrderViolation, ...]
    orders: dict[bytes, tuple[Operation, ...]]


class _Placed(NamedTuple):
    """An operation and its place in an order: not before `low`, not after `high`."""

    operation: Operation
    low: int
    high: int


def check_revisions(by_key: Mapping[bytes, Sequence[Operation]]) -> RevisionReport:
    """Check the revisions and slots of a whole history, given by key."""
    stamped = [op for operations in by_key.values() for op in operations if is_stamped(op)]
    if not stamped:
        return RevisionReport(ABSENT, 0, (), {})
    changes = [op for op in stamped if op.surely_changes]
    taken = sorted({revision_of(op) for op in changes})
    replays = {key: replay(operations, taken) for key, operations in by_key.items()}
    changes += [op for replayed in replays.values() for op in replayed.deletes]
    disorders = list(_disorders(stamped, changes, replays))[:DISORDERS_MAX]
    undecided = any(not replayed.complete for replayed in replays.values())
    status = VIOLATED if disorders else UNDECIDED if undecided else OK
    orders = {key: replayed.order for key, replayed in replays.items() if replayed.order}
    return RevisionReport(status, len(stamped), tuple(disorders), orders)


def _disorders(
    stamped: Sequence[Operation], changes: Sequence[Operation], replays: Mapping[bytes, Replayed]
) -> Iterator[OrderViolation]:
    """Yield all violations, the simplest first."""
    for replayed in replays.values():
        if replayed.mismatch is not None:
            yield _wrong_reply(replayed.mismatch)
    yield from _shared(changes)
    own = {op.began for op in changes}
    yield from _against_real_time(stamped, own)
    with_slot = [op for op in stamped if op.slot is not None]
    yield from _slots_against_real_time(with_slot)
    yield from _slots_against_revisions(with_slot, own)


def _wrong_reply(mismatch: Mismatch) -> OrderViolation:
    op = mismatch.operation
    held = " or ".join(sorted(map(held_text, mismatch.possible)))
    what = "its keys" if op.txn is not None else f"the key {value_text(op.key)}"
    why = f"The {operation_text(op)} carries revision {op.revision}, but at that revision {what} {held}."
    return OrderViolation("wrong reply", why, (op,))


def _shared(changes: Iterable[Operation]) -> Iterator[OrderViolation]:
    owner: dict[int, Operation] = {}
    for op in changes:
        first = owner.setdefault(revision_of(op), op)
        if first is not op:
            why = f"Two changes carry revision {op.revision}: {operation_text(first)}, and {operation_text(op)}."
            yield OrderViolation("shared revision", why, (first, op))


def _against_real_time(stamped: Sequence[Operation], own: set[int]) -> Iterator[OrderViolation]:
    """Look for an operation with a lower revision than one that completed before it began.

    own: `began` of the changes. A change precedes other operations with its revision. Whether a delete is a change may
    be unknown.
    """
    placed = [
        _Placed(
            op,
            low=2 * revision_of(op) + (op.began not in own and op.is_observer),
            high=2 * revision_of(op) + (op.began not in own),
        )
        for op in stamped
    ]
    for earlier, later in _inversions(placed):
        why = (
            f"The {operation_text(later)} carries revision {later.revision}, although an operation with revision "
            f"{earlier.revision} had completed before it began: {operation_text(earlier)}."
        )
        yield OrderViolation("real time", why, (earlier, later))


def _slots_against_real_time(stamped: Sequence[Operation]) -> Iterator[OrderViolation]:
    """Look for a command whose slot is not later than that of an operation answered before it was sent."""
    placed = [_Placed(op, low=_slot(op), high=_slot(op) - (op.f != GET)) for op in stamped]
    for earlier, later in _inversions(placed):
        why = (
            f"The {operation_text(later)} carries slot {later.slot}, although an operation with slot {earlier.slot} "
            f"had completed before it began: {operation_text(earlier)}."
        )
        yield OrderViolation("slot", why, (earlier, later))


def _inversions(placed: Sequence[_Placed]) -> Iterator[tuple[Operation, Operation]]:
    """Yield (earlier, later) where `earlier` completed before `later` began, but is ordered after it."""
    events: list[tuple[int, bool, int]] = []
    for number, (op, _, _) in enumerate(placed):
        assert op.ended is not None, f"a reply with a revision has arrived: {op}"
        events += [(op.began, False, number), (op.ended, True, number)]
    last: _Placed | None = None
    for _, is_completion, number in sorted(events):
        item = placed[number]
        if is_completion:
            last = item if last is None or item.low > last.low else last
        elif last is not None and last.low > item.high:
            yield last.operation, item.operation


def _slots_against_revisions(stamped: Sequence[Operation], own: set[int]) -> Iterator[OrderViolation]:
    """Look for replies whose revision and slot are inconsistent.

    A delete is ignored if it is unknown whether it removed something.
    """
    known = [op for op in stamped if op.began in own or op.is_observer]
    known.sort(key=lambda op: (revision_of(op), op.began not in own))
    yield from _too_early(known, own)
    yield from _left_out(known, own)


def _too_early(ordered: Iterable[Operation], own: set[int]) -> Iterator[OrderViolation]:
    last: Operation | None = None
    for op in ordered:
        if last is not None and _slot(last) > _slot(op):
            why = (
                f"The {operation_text(op)} carries revision {op.revision} and slot {op.slot}, "
                f"but {operation_text(last)}, which has the lower or equal revision {last.revision}, "
                f"was applied later, in slot {last.slot}."
            )
            yield OrderViolation("slot", why, (last, op))
        if op.began in own and (last is None or _slot(op) > _slot(last)):
            last = op


def _left_out(ordered: Sequence[Operation], own: set[int]) -> Iterator[OrderViolation]:
    """Look for a reply from a slot that includes a change of a higher revision than the reply's own."""
    following: Operation | None = None
    for op in reversed(ordered):
        if op.began in own:
            following = op if following is None or _slot(op) <= _slot(following) else following
        elif following is not None and _slot(following) < _slot(op) + (op.f == GET):
            why = (
                f"The {operation_text(op)} carries slot {op.slot} and only revision {op.revision}, "
                f"but {operation_text(following)} made revision {following.revision} in slot {following.slot}."
            )
            yield OrderViolation("slot", why, (following, op))


def _slot(operation: Operation) -> int:
    assert operation.slot is not None, f"only operations with a slot are compared by it, not {operation}"
    return operation.slot


# Executes the operations of one key in the order of the revisions in their replies


class Mismatch(NamedTuple):
    """A reply that the order of revisions does not explain. possible: the values that the key may have held then."""

    operation: Operation
    possible: frozenset[State | Group]


class Replayed(NamedTuple):
    """The result of a replay.

    mismatch: None if all replies agree. order: in that case, an order in which they do. complete: False if the replay
    gave up. deletes: the deletes and delete-only transactions that certainly removed something, and so own their
    revision.
    """

    mismatch: Mismatch | None
    order: tuple[Operation, ...]
    deletes: tuple[Operation, ...]
    complete: bool


class _Ran(NamedTuple):
    """The result of executing the operations of one revision, up to the one that was refused, if any.

    state: the value after them, or the value that the refused one found. removed: the delete that certainly removed
    something, if there is one.
    """

    state: State | Group
    order: tuple[Operation, ...]
    removed: Operation | None
    refused: Operation | None


def is_stamped(operation: Operation) -> bool:
    """Return whether the operation's reply carries a revision."""
    return operation.revision is not None and operation.ended is not None and operation.counts


def replay(operations: Sequence[Operation], taken: Sequence[int]) -> Replayed:
    """Execute the operations of one key by revision. taken: the revisions known to belong to changes, ascending."""
    replayed = _Replay(operations, taken, exact=False).run()
    if replayed.mismatch is None:
        return replayed
    exact = _Replay(operations, taken, exact=True).run()
    return exact if exact.complete else replayed


class _Replay:
    """Steps through the revisions of a key.

    ways: the possible values of the key with the loose writes used, each with the order that led there.
    loose: writes without a revision that may have been observed, each with its bit and that of its twin. A delete that
    carries another operation's revision has observed that the key was absent, so loose deletes always count.
    """

    def __init__(self, operations: Sequence[Operation], taken: Sequence[int], exact: bool) -> None:
        counting = [op for op in operations if op.counts]
        model = model_for(counting, exact)
        self._step, self._spend = model.step, model.spend
        self._stamped = sorted(filter(is_stamped, counting), key=revision_of)
        writes = [op for op in counting if not is_stamped(op) and not op.is_observer]
        others = [op for op in counting if is_stamped(op) or op.is_observer]
        noticed = {op.began for op in noticeable(writes, others)} if writes else set()
        loose = [op for op in writes if not op.surely_changes or op.began in noticed]
        self._may_be_gone = any(_may_delete(op) for op in loose)
        self._loose = list(
            zip(loose, (1 << number for number in range(len(loose))), twins_of(loose, others), strict=True)
        )
        self._taken = taken
        self._ways: dict[tuple[State | Group, int], Chain] = {(model.initial, 0): None}
        self._removing: list[Operation] = []

    def run(self) -> Replayed:
        before = 0
        for revision, group, deadline in self._groups():
            self._insert(self._room(before, revision), deadline)
            if len(self._ways) > WAYS_MAX:
                return Replayed(None, (), tuple(self._removing), complete=False)
            mismatch = self._execute(group, delete_changes=not self._is_taken(revision))
            if mismatch is not None:
                return Replayed(mismatch, (), tuple(self._removing), complete=True)
            before = revision
        return Replayed(None, _unroll(next(iter(self._ways.values()))), tuple(self._removing), complete=True)

    def _groups(self) -> Iterator[tuple[int, list[Operation], int]]:
        """Yield (revision, its operations, the earliest completion among these and all later ones)."""
        groups = [(revision, list(group)) for revision, group in groupby(self._stamped, key=revision_of)]
        deadlines: list[int] = []
        for _, group in reversed(groups):
            deadlines.append(min([*map(end_of, group), *deadlines[-1:]]))
        for (revision, group), deadline in zip(groups, reversed(deadlines), strict=True):
            yield revision, group, deadline

    def _is_taken(self, revision: int) -> bool:
        return self._room(revision - 1, revision) == 0

    def _room(self, after: int, up_to: int) -> int:
        """Return how many revisions in (after, up_to] belong to no known change."""
        return up_to - after - (bisect_right(self._taken, up_to) - bisect_right(self._taken, after))

    def _insert(self, room: int, deadline: int) -> None:
        """Add the ways in which loose writes, at most `room` of them, happened before `deadline`."""
        usable = [loose for loose in self._loose if loose[0].began < deadline]
        met: Frontier[State | Group] = Frontier()
        for state, spent in self._ways:
            met.add(state, spent)
        level = self._ways
        for _ in range(min(room, len(usable))):
            level = {
                (after, spent | bit): (chain, (op,))
                for (state, spent), chain in level.items()
                for op, bit, twin in usable
                if not spent & bit
                and not twin & ~spent
                and (after := self._spend(op, state)) is not REFUSED
                and met.add(after, spent | bit)
            }
            if not level or len(self._ways) > WAYS_MAX:
                return
            self._ways = self._ways | level

    def _execute(self, group: Sequence[Operation], delete_changes: bool) -> Mismatch | None:
        """Execute the operations of one revision in every way; return the mismatch if none allows it."""
        ways: dict[tuple[State | Group, int], Chain] = {}
        met: Frontier[State | Group] = Frontier()
        removed: set[Operation | None] = set()
        refused: list[_Ran] = []
        for (state, spent), chain in sorted(self._ways.items(), key=_spent):
            ran = self._run_group(group, state, delete_changes)
            if ran.refused is not None:
                refused.append(ran)
            elif met.add(ran.state, spent):
                ways[ran.state, spent] = (chain, ran.order)
                removed.add(ran.removed)
        if not ways:
            first = refused[0].refused
            assert first is not None, "a way that is none has an operation that refused"
            return Mismatch(first, frozenset(ran.state for ran in refused if ran.refused == first))
        self._ways = ways
        if not self._may_be_gone:
            self._removing += [op for op in removed if op is not None and len(removed) == 1]
        return None

    def _run_group(self, group: Sequence[Operation], state: State | Group, delete_changes: bool) -> _Ran:
        """Execute the operations that carry one revision: first its change, then those that changed nothing.

        delete_changes: no other operation owns this revision, so a delete may.
        """
        changes = [op for op in group if op.surely_changes]
        removed = None
        if delete_changes:
            changes, removed = _first_delete([op for op in group if self._removes(op, state)])
        rest = sorted((op for op in group if op not in changes), key=lambda op: op.began)
        for op in changes:
            after = self._step(op, state)
            if after is REFUSED:
                return _Ran(state, (), None, op)
            state = after
        for op in rest:
            if self._step(op, state) != state:
                return _Ran(state, (), None, op)
        return _Ran(state, (*changes, *rest), removed, None)

    def _removes(self, operation: Operation, state: State | Group) -> bool:
        """Whether an operation that only deletes would find something to remove."""
        return not operation.is_observer and self._step(operation, state) not in (state, REFUSED)


def _may_delete(operation: Operation) -> bool:
    return operation.f == DELETE or any(step.f == DELETE for step in operation.steps)


def _first_delete(deletes: Sequence[Operation]) -> tuple[list[Operation], Operation | None]:
    """Return the delete that removed the key, if any, and the same delete again if that is certain.

    Among several with one revision, it is the one in the earliest slot. Deletes in the same slot cannot be
    distinguished, and neither can deletes without a slot, such as those through etcd's API.
    """
    if len(deletes) > 1 and any(op.slot is None for op in deletes):
        return [min(deletes, key=end_of)], None
    deletes = sorted(deletes, key=lambda op: (op.slot or 0, end_of(op)))
    is_sure = len(deletes) == 1 or (len(deletes) > 1 and (deletes[0].slot or 0) < (deletes[1].slot or 0))
    return deletes[:1], deletes[0] if is_sure else None


def _spent(way: tuple[tuple[State | Group, int], Chain]) -> int:
    """Return how many loose writes a way has used."""
    return way[0][1].bit_count()


def _unroll(chain: Chain) -> tuple[Operation, ...]:
    parts: list[tuple[Operation, ...]] = []
    while chain is not None:
        chain, part = chain
        parts.append(part)
    return tuple(op for part in reversed(parts) for op in part)

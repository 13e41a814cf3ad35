"""Who judges watches sees each breach of P29, and lets what is right pass."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from paxoskv.client.results import Entry
from paxoskv.kv import commands
from paxoskv.kv.limits import KvLimits
from paxoskv.verification.simulator.reference.model import Model
from paxoskv.verification.simulator.reference.model_history import EVERYTHING, Interval
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.workloads.watches import WatchCheck, WatchOptions
from paxoskv.verification.simulator.world import World

Told = tuple[bytes, Entry | None, Entry | None]

ALL = WatchOptions(EVERYTHING)
ONE = Entry(b"k", b"1", 1, 1, 1, 0)
TWO = Entry(b"k", b"2", 1, 3, 2, 0)
OTHER = Entry(b"o", b"x", 2, 2, 1, 0)


class WatchCheckHarness:
    """A log that puts k, o, k again and deletes k, at the revisions 1 to 4 and in as many slots, from slot 2 on."""

    def __init__(self) -> None:
        self.world = World(seed=1)
        self.marks = Marks()
        self.model = Model(KvLimits())
        log = [
            commands.open_session(),
            commands.put(1, 1, 0, b"k", b"1"),
            commands.put(1, 2, 0, b"o", b"x"),
            commands.put(1, 3, 0, b"k", b"2"),
            commands.delete(1, 4, 0, b"k"),
        ]
        for slot, command in enumerate(log, start=1):
            self.model.apply(slot, commands.encode_batch(0, [command]))

    def sight(self, wish: WatchOptions = ALL, told: int = 0) -> WatchCheck:
        return WatchCheck(self.world, self.model, self.marks, wish, told)

    @property
    def verdict(self) -> str:
        return "" if self.world.violation is None else str(self.world.violation)


def put(entry: Entry, previous: Entry | None = None) -> list[Told]:
    return [(entry.key, entry, previous)]


GONE: list[Told] = [(b"k", None, None)]


def test_everything_in_order_passes() -> None:
    harness = WatchCheckHarness()
    sight = harness.sight()
    for revision, events in enumerate((put(ONE), put(OTHER), put(TWO), GONE), start=1):
        assert not sight.is_complete
        sight.take(revision, events, node=1)
    assert harness.verdict == ""
    assert sight.is_complete


def test_a_watch_of_one_key_is_told_of_nothing_else_and_of_what_it_was() -> None:
    harness = WatchCheckHarness()
    sight = harness.sight(WatchOptions(Interval(b"k", b"k\0"), previous=True), told=1)
    sight.take(3, put(TWO, ONE), node=1)
    sight.take(4, [(b"k", None, TWO)], node=2)
    assert harness.verdict == ""
    assert harness.marks.hits["watch goes on at another node"] == 1


def test_a_filtered_watch_needs_only_the_events_that_it_asked_for() -> None:
    harness = WatchCheckHarness()
    puts = harness.sight(WatchOptions(EVERYTHING, deletes=False), told=3)
    assert puts.is_complete
    puts.take(4, [], node=1)
    deletes = harness.sight(WatchOptions(EVERYTHING, puts=False))
    deletes.take(4, GONE, node=1)
    assert harness.verdict == ""


@pytest.mark.parametrize(
    ("told", "breach"),
    [
        (0, lambda sight: sight.take(2, put(OTHER), 1)),
        (1, lambda sight: sight.take(1, put(ONE), 1)),
        (2, lambda sight: sight.take(3, put(ONE), 1)),
        (2, lambda sight: sight.take(3, [*put(TWO), *put(OTHER)], 1)),
        (2, lambda sight: sight.take(3, put(TWO, ONE), 1)),
        (2, lambda sight: sight.take(3, [], 1)),
        (3, lambda sight: sight.take(4, [], 1)),
        (4, lambda sight: sight.take(5, put(ONE), 1)),
        (0, lambda sight: sight.compacted(2)),
        (0, lambda sight: sight.begin(2, floor=4)),
        (0, lambda sight: sight.begin(5, floor=4)),
    ],
    ids=[
        "an event is left out",
        "an event comes twice",
        "the record is another one",
        "an event of nowhere",
        "a previous record that was not asked for",
        "a mark before the event",
        "a mark instead of the deletion",
        "a revision of the future",
        "compacted though nobody has compacted",
        "a beginning in the past",
        "a beginning in the future",
    ],
)
def test_a_breach_is_seen(told: int, breach: Callable[[WatchCheck], None]) -> None:
    harness = WatchCheckHarness()
    breach(harness.sight(told=told))
    assert harness.verdict.startswith("P29")


def test_compacted_is_believed_where_a_node_has_forgotten_and_the_watch_needs_it() -> None:
    harness = WatchCheckHarness()
    harness.model.forgotten.add(2)
    harness.sight(told=1).compacted(2)
    assert harness.verdict == ""
    harness.sight(told=2).compacted(2)
    assert harness.verdict.startswith("P29")


@pytest.mark.parametrize(
    ("is_compacted", "was_open", "is_right"), [(False, False, False), (True, False, True), (True, True, False)]
)
def test_a_quiet_watch_may_only_be_refused_after_a_compaction_by_a_client(is_compacted, was_open, is_right):
    harness = WatchCheckHarness()
    harness.model.forgotten.add(4)
    harness.model.apply(6, commands.encode_batch(0, [commands.compact(1, 5, 0, 4 if is_compacted else 0)]))
    harness.sight(WatchOptions(Interval(b"o", b"p")), told=2).compacted(4, was_open)
    assert (harness.verdict == "") == is_right


def test_a_watch_that_resumes_beyond_the_history_of_its_node_is_a_mark():
    harness = WatchCheckHarness()
    harness.model.oldest[1] = 4
    sight = harness.sight(WatchOptions(Interval(b"o", b"p")), told=2)
    sight.restart()
    sight.take(4, [], node=1)
    assert (harness.verdict, harness.marks.hits["quiet watch resumes"]) == ("", 1)

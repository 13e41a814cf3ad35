"""How a node counts the items of a queue, and which trouble it finds."""

import cProfile
from types import SimpleNamespace

import msgspec
import pytest

from paxoskv.kv import operations as ops
from paxoskv.kv.key_records import DEADLINE
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.queues.records import Record, encode
from paxoskv.kv.queues.tallies import Tally
from paxoskv.kv.queues.unread import Unread
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, QueueLayout
from paxoskv.node.keys import revision_times
from paxoskv.node.reads import queue_census, queue_inspection, queue_lookup
from tests.kv.restored_machines import reloaded
from tests.node.live import LiveNode
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core

KEYS = QueueLayout(b"q" + DIRECTORY)


class Watched:
    """A node with the queue `q`, and with a date that only `wait` moves."""

    def __init__(self, monkeypatch):
        self.now_s = 1_000_000.0
        for module in queue_inspection, revision_times:
            monkeypatch.setattr(module, "time", SimpleNamespace(time=lambda: self.now_s))
        self.node = LiveNode()
        self.timekeeper = self.node.service.timekeeper
        monkeypatch.setattr(self.timekeeper._freshness, "age_ms", lambda: 0)
        self.timekeeper.sample()

    def wait(self, seconds):
        self.timekeeper.sample()
        self.now_s += seconds
        self.timekeeper.sample()

    def put(self, count=1, keys=KEYS):
        return self.node.write((ops.ENQUEUE, keys.base, (b"v",) * count, 0))

    def schedule(self, name, in_s=0, is_immediate=False):
        return self.node.write((ops.SCHEDULE, KEYS.base, name, b"v", self.now_s + in_s, is_immediate, None, None))

    def take(self, lease=0, options=0):
        return self.node.write((ops.EXCHANGE, KEYS.base, (), (), 1, lease, int(self.now_s * 1000), 1000, options))

    def amend(self, action):
        return self.node.write((ops.AMEND, KEYS.base, action, ()))

    def report(self):
        return self.node.run(queue_lookup.report(self.node.view(), b"q"))

    async def troubles(self):
        return (await self.report()).troubles

    def census(self, named=""):
        return self.node.run(queue_census.count(self.node.machine, self.timekeeper, named))

    async def alarms(self):
        return [trouble for trouble, count in (await self.census()).alarms().items() if count]


@on_virtual_time
async def test_only_the_items_that_have_waited_for_a_minute_are_overdue(monkeypatch):
    queue = Watched(monkeypatch)
    await queue.put(2)
    for name, in_s in (b"long ago", -900), (b"soon", 30), (b"later", 900):  # A past time counts only from its put.
        await queue.schedule(name, in_s)
    queue.wait(59)
    await queue.put(200)
    assert await queue.troubles() == {}
    queue.wait(2)
    report = await queue.report()
    assert (report.waiting, report.ready, report.oldest_ready_s, report.troubles) == (1, 204, 61, {"overdue": 3})


@pytest.mark.parametrize("is_due", [False, True], ids=["items", "due keys"])
@pytest.mark.parametrize("how", ["get", "claim", "claim of 0.17.0", "get of 0.17.0"])
@on_virtual_time
async def test_a_backlog_is_not_overdue_while_it_moves(monkeypatch, is_due, how):
    queue = Watched(monkeypatch)
    lease = await queue.node.grant()
    for name in b"a", b"b", b"c", b"d":
        await (queue.schedule(name) if is_due else queue.put())
    for number in 1, 2, 3:
        queue.wait(50)
        assert await queue.troubles() == {}
        if how == "claim of 0.17.0":
            await queue.node.put(KEYS.claim(number), value=b"", lease=lease)
        elif how == "get of 0.17.0":
            await queue.node.put(KEYS.item(9))
            await queue.node.write(ops.delete(KEYS.item(9)))
        else:
            await queue.take(lease * (how == "claim"))
    queue.wait(61)
    assert list(await queue.troubles()) == ["overdue"]


@on_virtual_time
async def test_puts_removals_and_ending_delays_do_not_hide_that_nothing_is_taken(monkeypatch):
    queue = Watched(monkeypatch)
    await queue.put(2)
    await queue.node.put(KEYS.claim(2), value=b"")
    queue.wait(50)
    await queue.schedule(b"k", is_immediate=True)
    await queue.node.write((ops.UNSCHEDULE, KEYS.base, b"k", 0))
    await queue.node.write(ops.delete(KEYS.claim(2)))
    queue.wait(11)
    assert list(await queue.troubles()) == ["overdue"]


@on_virtual_time
async def test_an_old_item_waits_only_from_the_end_of_its_claim_or_of_a_pause(monkeypatch):
    queue = Watched(monkeypatch)
    await queue.put()
    await queue.take(await queue.node.grant())
    queue.wait(900)
    await queue.node.write(ops.delete(KEYS.claim(1)))
    for _ in range(2):
        queue.wait(59)
        assert await queue.troubles() == {}
        queue.wait(2)
        assert await queue.troubles() == {"overdue": 1}
        await queue.amend(ops.PAUSE)
        queue.wait(900)
        assert await queue.troubles() == {}
        await queue.amend(ops.UNPAUSE)


@on_virtual_time
async def test_a_state_that_was_just_loaded_has_no_queue_that_stands_still(monkeypatch):
    queue = Watched(monkeypatch)
    await queue.put()
    queue.wait(900)
    stores = queue.node.machine.store, reloaded(queue.node.machine, KvLimits()).store
    assert [queue.timekeeper.queue_moves.stands_still(one, KEYS.base, queue.now_s) for one in stores] == [True, False]


@on_virtual_time
async def test_the_alert_for_overdue_items_needs_a_worker_that_has_gone(monkeypatch):
    async def alarms_later():
        queue.wait(61)
        assert "overdue" in await queue.troubles()
        return await queue.alarms()

    queue = Watched(monkeypatch)
    await queue.put(9)
    assert await alarms_later() == []
    await queue.take(await queue.node.grant(), ops.BY_WORKER)
    assert await alarms_later() == []
    await queue.node.write(ops.delete(KEYS.claim(1)))
    assert await alarms_later() == ["overdue"]
    await queue.take()
    assert await alarms_later() == []


@on_virtual_time
async def test_a_run_is_hung_a_minute_after_its_worker_has_marked_it(monkeypatch):
    queue = Watched(monkeypatch)
    await queue.put(2)
    for _ in range(2):
        await queue.take(lease := await queue.node.grant())
    queue.wait(900)
    await queue.node.put(KEYS.claim(2), value=b"past its limit", lease=lease)
    queue.wait(59)
    assert await queue.troubles() == {}
    queue.wait(2)
    assert (await queue.troubles(), await queue.alarms()) == ({"hung": 1}, ["hung"])


@pytest.mark.parametrize(
    ("starts", "tally", "troubles"),
    [
        (2, Tally(), {}),
        (3, Tally(is_open=True), {}),
        (3, Tally(), {"failing": 1}),
        (3, None, {"failing": 1}),  # A worker of 0.17.0 writes no tally.
        (9, Tally(stopped=4, returned=3, first_return_ms=(1_000_000 - 3599) * 1000), {}),
        (9, Tally(returned=9, first_return_ms=(1_000_000 - 3601) * 1000), {"returning": 1}),
    ],
)
@on_virtual_time
async def test_three_failures_and_an_hour_of_returns_are_reported(monkeypatch, starts, tally, troubles):
    queue = Watched(monkeypatch)
    await queue.put()
    for number in 1, 2:  # The second has no item.
        await queue.node.put(KEYS.attempts(number), value=b"%d" % starts)
        if tally is not None:
            await queue.node.put(KEYS.tally(number), value=encode(tally))
    assert (await queue.troubles(), await queue.alarms()) == (troubles, ["failing"] * ("failing" in troubles))
    await queue.amend(ops.PAUSE)
    assert await queue.troubles() == {}


@on_virtual_time
async def test_a_report_makes_as_many_calls_for_a_large_backlog_of_tried_items(monkeypatch):
    async def calls_for(count):
        queue = Watched(monkeypatch)
        store = queue.node.machine.store
        for number in range(1, count + 1):
            store.write(KEYS.item(number), b"v", 0)
            store.write(KEYS.attempts(number), b"4", 0)
            store.write(KEYS.tally(number), encode(Tally(returned=1, first_return_ms=number)), 0)
            if number % 2:
                store.write(KEYS.claim(number), b"", DEADLINE + 10**9)
        await queue.node.put(KEYS.last, value=b"%d" % count)
        await queue.put()
        await queue.report()  # The first count of a sorted list prepares the later ones.
        with cProfile.Profile() as profile:
            report = await queue.report()
        assert (report.ready, report.claimed, report.retrying) == (count // 2 + 1, 0, count // 2)
        assert (report.failing, report.returning) == (count, count)
        return sum(entry.callcount for entry in profile.getstats())

    assert await calls_for(10_000) < 1.2 * await calls_for(100)


@pytest.mark.parametrize(("stray", "ready"), [(KEYS.claim(9), 1), (KEYS.items + b"no number", 2)])
@on_virtual_time
async def test_a_key_that_was_written_by_hand_does_not_count_as_a_running_item(monkeypatch, stray, ready):
    queue = Watched(monkeypatch)
    await queue.put(2)
    await queue.take(await queue.node.grant())
    await queue.node.put(stray, value=b"")
    report = await queue.report()
    assert (report.ready, report.claimed, report.retrying) == (ready, 1, 0)


@on_virtual_time
async def test_a_schedule_is_unreadable_once_no_worker_has_read_it_for_a_minute(monkeypatch):
    queue = Watched(monkeypatch)
    await queue.node.put(KEYS.last, value=b"1")
    await queue.node.put(KEYS.record(b"k"), value=encode(Record(5.0, cron="c")))
    await queue.node.put(KEYS.unread(b"k"), value=msgspec.msgpack.encode(Unread("c", None, 5.0, "why")))
    queue.wait(59)
    assert await queue.troubles() == {}
    queue.wait(2)
    assert (await queue.troubles(), await queue.alarms()) == ({"unreadable": 1}, ["unreadable"])
    await queue.node.put(KEYS.record(b"k"), value=encode(Record(6.0, cron="c")))
    assert await queue.troubles() == {}


@on_virtual_time
async def test_the_metrics_name_only_allowed_queues_and_count_nothing_in_a_paused_one(monkeypatch):
    queue = Watched(monkeypatch)
    for count, name in enumerate((b"q", b"mail/a", b"secret", b"other"), 1):
        await queue.put(count, QueueLayout(name + DIRECTORY))
        queue.wait(10)
    assert (await queue.census()).backlogs == {"": (10, 40)}
    await queue.amend(ops.PAUSE)
    assert (await queue.census("mail/*, q")).backlogs == {"": (7, 20), "mail/a": (2, 30), "q": (0, 0)}


@on_virtual_time
async def test_brackets_and_question_marks_in_an_allowed_name_allow_no_other_queue(monkeypatch):
    queue = Watched(monkeypatch)
    for name in b"mail[eu]", b"maile", b"why?", b"whys":
        await queue.put(1, QueueLayout(name + DIRECTORY))
    assert set((await queue.census("mail[eu], why?")).backlogs) == {"", "mail[eu]", "why?"}

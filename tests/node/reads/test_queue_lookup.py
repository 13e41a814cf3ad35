"""How a node finds queues, and counts their items."""

from types import SimpleNamespace

import pytest

from paxoskv.kv import permissions
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, MARK, QueueLayout
from paxoskv.net.protocol import prefix_end
from paxoskv.node.keys.revision_times import Span, Times
from paxoskv.node.reads import queue_inspection, queue_lookup
from tests.node.live import LiveNode
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core

KEYS = QueueLayout(b"q" + DIRECTORY)
NOW_S = 1_000_000.0


@pytest.fixture(autouse=True)
def still_clock(monkeypatch):
    monkeypatch.setattr(queue_inspection, "time", SimpleNamespace(time=lambda: NOW_S))


async def report_of(node):
    [report], _ = await node.run(queue_lookup.page(node.view(), b"", b""))
    return report


@on_virtual_time
async def test_queues_are_listed_in_pages_as_far_as_they_are_readable(monkeypatch):
    monkeypatch.setattr(queue_lookup, "QUEUES", 2)
    node = LiveNode()
    await node.put(*(name + MARK for name in (b"a/One", b"a/two", b"b/one")))
    own = b"a/two" + DIRECTORY
    await node.enforce((own, prefix_end(own), permissions.READ), (b"b/one" + MARK, b"c", permissions.READ))
    for user, start, text, names, following in (
        ("root", b"", b"", [b"a/One", b"a/two"], b"b/one" + MARK),
        ("root", b"b/one" + MARK, b"", [b"b/one"], None),
        ("root", b"", b"one", [b"a/One", b"b/one"], None),
        ("ana", b"", b"", [b"a/two"], None),
    ):
        reports, resume = await node.run(queue_lookup.page(node.view(user), b"", start, text))
        assert ([report.name for report in reports], resume) == (names, following)


@on_virtual_time
async def test_the_age_is_that_of_the_first_item_without_a_claim():
    node = LiveNode()
    await node.put(KEYS.last, KEYS.item(2))
    revision = await node.put(KEYS.item(3))
    await node.put(KEYS.item(4))
    await node.put(KEYS.claim(1), KEYS.claim(2), lease=await node.grant())  # The first has no item.
    timekeeper = node.view().source.timekeeper
    timekeeper.times = Times([Span(one, NOW_S - 30 + one, NOW_S - 30 + one) for one in range(1, 20)])
    report = await report_of(node)
    assert (report.ready, report.claimed, report.oldest_ready_s) == (2, 1, 30 - revision)
    timekeeper.times = Times([Span(revision, 0, NOW_S - 30)])  # It was put while this node was down.
    assert (await report_of(node)).oldest_ready_s is None


@pytest.mark.parametrize("claims", [0, 20_000])
@on_virtual_time
async def test_only_claims_cost_time_and_other_work_goes_on_between_them(claims):
    node = LiveNode()
    await node.put(KEYS.last)
    view = node.view()
    for number in range(25_000):
        for key in KEYS.item(number), KEYS.waiting(number, b"k"), *[KEYS.claim(number)] * (number < claims):
            view.machine.store.put(key, b"")
    costs = []
    for _ in queue_lookup.page(view, b"", b""):
        costs.append(view.looked_at)
        view.looked_at = 0
    assert max(costs) < 1000
    assert len(costs) <= 1 + claims // 50
    report = await report_of(node)
    assert (report.waiting, report.ready, report.claimed) == (0, 50_000 - claims, claims)  # The due keys are ready.

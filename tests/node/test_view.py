"""A read that takes several steps checks the permissions again before it shows anything (P56)."""

import pytest

from paxoskv.kv import rights
from paxoskv.kv.queries import Query
from paxoskv.node.answers import Caller, Refusal
from paxoskv.node.browsing import Listing
from paxoskv.node.holders import Holders
from paxoskv.node.view import View
from tests.node.access.harness import RightsHarness

KEY = b"jobs/name/.lock/1"


def listing(view):
    return Listing(view, b"jobs/", b"jobs0")


def past_page(view):
    yield from view.prepare(b"jobs/", b"jobs0", 1)
    return view.page(Query(b"jobs/", b"jobs0", revision=1))


READS = {
    "a past record": lambda view: view.record_at(KEY, 1),
    "a past page": past_page,
    "changes": lambda view: listing(view).changes(KEY, 0, 9),
    "versions": lambda view: listing(view).versions(KEY, 0, 9),
    "holders": lambda view: Holders(listing(view)).named(b"jobs/name", b""),
}


@pytest.mark.parametrize("read", READS.values(), ids=READS)
def test_a_permission_that_is_taken_while_the_history_is_indexed_ends_the_read(read, monkeypatch):
    node = RightsHarness()
    for _ in range(2):
        node.lock("ana", KEY)
    node.enforce()
    source, is_slow = node.harness.service.api.reader.source, iter([True])
    index = type(source.machine).prepare_past
    monkeypatch.setattr(type(source.machine), "prepare_past", lambda *given: index(*given) or next(is_slow, False))
    steps = read(View(source, Caller("", "ana")))
    next(steps)
    node.govern(*((rights.TAKE, "ana", role) for role in ("team", "readers")))
    with pytest.raises(Refusal, match="no role of the user ana"):
        list(steps)

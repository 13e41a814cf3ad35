"""Keys that expire by themselves, as a program sees them, at a real node."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

import paxoskv
from paxoskv import ops, testing
from paxoskv.errors import BadRequest

pytestmark = [pytest.mark.core, pytest.mark.real_time]


@pytest.fixture(scope="module")
def node() -> Iterator[testing.Node]:
    with testing.node() as node:
        yield node


def test_every_put_takes_a_time_to_live(node: testing.Node) -> None:
    with node.client(timeout_s=60) as kv:
        kv.put("put", "1", ttl_s=600)
        kv.put("if absent", "1", ttl_s=600, if_absent=True)
        kv.put_many({"many": "1"}, ttl_s=600)
        kv.put_all([("all", "1")], ttl_s=600)
        kv.cas("cas", "1", absent=True, ttl_s=600)
        kv.txn(then=[ops.put("txn", "1", ttl_s=600)])
        kv.transact(lambda transaction: transaction.put("transact", "1", ttl_s=600))
        kv.typed(paxoskv.JSON).put("typed", 1, ttl_s=600)
        entries = list(kv.scan())
        assert len(entries) == 8
        assert all(entry.expires for entry in entries)
        assert 590 < (kv.ttl("cas") or 0) <= 600
        kv.put("put", "2")
        assert kv.ttl("put") is kv.ttl("absent") is None


def test_a_watch_says_that_a_key_has_expired(node: testing.Node) -> None:
    with node.client(timeout_s=60) as kv, kv.watch("w/", revision=1) as events:
        kv.put("w/deleted", "1", ttl_s=600)
        kv.delete("w/deleted")
        kv.put("w/expired", "1", ttl_s=0.05)
        told = [events.next(timeout_s=60) for _ in range(4)]
        assert [(event.is_delete, event.has_expired) for event in told] == [
            (False, False),
            (True, False),
            (False, False),
            (True, True),
        ]


def test_a_touched_key_expires_later_or_never(node: testing.Node) -> None:
    with node.client(timeout_s=60) as kv:
        kv.put("t", "1", ttl_s=600)
        assert kv.touch("t", 1200)
        assert (kv.ttl("t") or 0) > 600
        assert kv.touch("t", None)
        assert kv.ttl("t") is None
        entry = kv.get("t").entry
        assert entry is not None
        assert (entry.value, entry.version) == (b"1", 3)
        assert not kv.touch("nobody", 5)


def test_a_time_to_live_and_a_lease_do_not_go_together(node: testing.Node) -> None:
    with node.client(timeout_s=60) as kv:
        for ttl_s, lease in ((5, 7), (0, None), (-1, None)):
            with pytest.raises(BadRequest):
                kv.put("k", "1", ttl_s=ttl_s, lease=lease)
        with pytest.raises(BadRequest, match="cannot both keep the current lease"):
            kv.put("k", "1", ttl_s=5, keep_lease=True)


def test_incr_gives_a_new_counter_its_ttl(node: testing.Node) -> None:
    with node.client(timeout_s=60) as kv:
        counters, counted = kv.scoped("counters/"), ops.incr("in a transaction", 3, ttl_s=600)
        assert [counters.incr("alone", 2, ttl_s=ttl_s).value for ttl_s in (600, 9_000)] == [2, 4]
        assert counters.txn(then=[counted]).of(counted) == 3
        assert all(0 < (counters.ttl(key) or 0) <= 600 for key in ("alone", "in a transaction"))
        with pytest.raises(BadRequest):
            counters.incr("alone", ttl_s=0)

"""Finding the waiters of etcd's clients among a program's data, also with few permissions."""

from __future__ import annotations

import pytest

from paxoskv import Election, Lock, Registration
from paxoskv.net import protocol
from paxoskv.recipes.base.waiter_lookup import waiters_now
from tests.client import serving
from tests.client.fake import raw, serve

LEASE = 0x2ABC << 48


@pytest.fixture
async def data(kv):
    """More than a page of keys under `name/`, one of which matches its lease by accident."""
    await kv.put_all({f"name/{number}": "data" for number in range(2100)})
    lease = await kv.grant(600)
    await kv.put(f"name/{lease.id}", "data", lease=lease)


@pytest.mark.usefixtures("data")
async def test_data_does_not_hold_a_lock_and_does_not_hide_a_holder(kv):
    async with Registration(kv, "name", "10.0.0.7:80"), Lock(kv, "name", timeout_s=0):
        pass
    await kv.put(f"name/{LEASE:x}", "host7", lease=await kv.grant(600, id=LEASE, shared=True))
    assert not await Lock(kv, "name").acquire(blocking=False)
    assert (await Election(kv, "name").leader()).value == b"host7"


@pytest.mark.usefixtures("data")
async def test_a_lock_does_not_read_the_data_under_its_name(node, kv):
    async with Lock(kv, "name"):
        assert len((await waiters_now(kv, b"name/.lock/")).entries) == 1
        assert (len(node.received("range")), node.told_keys) == (1, 1)


async def test_the_pages_of_a_line_are_of_one_revision_and_begin_again_after_a_compaction(node, kv, monkeypatch):
    monkeypatch.setattr(serving, "PAGE_KEYS_MAX", 2)
    for name in "dcba":
        revision = (await kv.put(f"name/.lock/{name}", "")).revision
    node.plan["range"] += [serve, raw(protocol.COMPACTED, "too slow", 0, 1)]
    line = await waiters_now(kv, b"name/.lock/")
    assert ([entry.key[-1:] for entry in line.entries], line.revision) == ([b"d", b"c", b"b", b"a"], revision)
    revisions = [protocol.decode(payload)[7] for payload in node.received("range")]
    assert revisions[:4] == [0, revision, 0, revision]

"""`delete` with a condition, in clients and views."""

from __future__ import annotations

import pytest

from paxoskv import aio, testing
from paxoskv.aio import JSON
from paxoskv.client import ops
from paxoskv.client.calls.keys import delete_matching
from paxoskv.errors import BadRequest, GuardFailed
from tests.client.fake import FakeNode, apply_and_drop

pytestmark = pytest.mark.core


@pytest.mark.parametrize("previous", [False, True])
@pytest.mark.parametrize("by", ["expect", "revision"])
@pytest.mark.parametrize("kind", ["client", "scoped", "guarded"])
async def test_a_key_is_deleted_only_if_the_condition_holds(node: FakeNode, kind, by, previous) -> None:
    async with aio.connect(node.endpoint) as kv:
        view = {"client": kv, "scoped": kv.scoped("a/"), "guarded": kv.scoped("a/").guarded(ops.absent("halt"))}[kind]
        old, new = await view.put("k", "old"), await view.put("k", "")
        wrong, right = ("old", "") if by == "expect" else (old.revision, new.revision)
        entry = (await view.get("k")).entry
        refused = await view.delete("k", previous=previous, **{by: wrong})
        assert (refused.deleted, refused.previous, refused.revision) == (False, None, new.revision)
        done = await view.delete("k", previous=previous, **{by: right})
        assert (done.deleted, done.previous, done.revision) == (True, entry if previous else None, new.revision + 1)
        assert not await view.get("k")
        assert not await view.delete("k", previous=previous, **{by: right})
        assert not await view.delete("k", previous=previous, revision=0)


async def test_a_failed_guard_is_not_taken_for_a_failed_condition(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        await kv.put("k", "v")
        with pytest.raises(GuardFailed):
            await kv.guarded(ops.absent("k")).delete("k", expect="v")
        assert await kv.get("k")


@pytest.mark.parametrize(
    ("condition", "problem"),
    [
        ({"expect": None}, "expect is None"),
        ({"revision": None}, "revision is None"),
        ({"expect": "1", "revision": None}, "revision is None"),
        ({"expect": "1", "revision": 1}, "not both"),
        ({"revision": -1}, "revisions are numbers"),
    ],
)
async def test_none_and_two_conditions_are_refused(node: FakeNode, condition, problem) -> None:
    async with aio.connect(node.endpoint) as kv:
        await kv.put("k", "1")
        for view in kv, kv.typed(JSON):
            with pytest.raises(BadRequest, match=problem):
                await view.delete("k", **condition)
        assert await kv.get("k")


async def test_a_retried_delete_reports_its_first_outcome(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        await kv.put("k", "v")
        node.plan["txn"].append(apply_and_drop)
        assert await kv.delete("k", expect="v")
        assert len(node.commands("txn")) == 2


async def test_a_typed_view_compares_decoded_values(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        view = kv.typed(JSON)
        await kv.put("k", '{ "b": [1, 2], "a": 1 }')
        assert not await view.delete("k", expect={"a": 2, "b": [1, 2]})
        assert await view.delete("k", expect={"a": 1, "b": (1, 2)})
        assert not await view.delete("k", expect=0)
        written = await view.put("k", 0)
        assert not await view.delete("k", revision=written.revision - 1)
        assert await view.delete("k", revision=written.revision)


@pytest.mark.parametrize(("meanwhile", "left"), [("mine", None), ("theirs", b"theirs")])
async def test_a_write_between_the_read_and_the_delete_is_compared_too(node: FakeNode, meanwhile, left) -> None:
    async with aio.connect(node.endpoint) as kv:
        await kv.put("k", "mine")
        writes = [meanwhile]

        class Overtaken:
            delete = kv.delete

            async def get(self, key):
                found = await kv.get(key)
                if writes:
                    await kv.put(key, writes.pop())
                return found

        result = await delete_matching(Overtaken(), "k", lambda entry: entry.value == b"mine")
        assert (result.deleted, (await kv.get("k")).value) == (left is None, left)


@pytest.mark.real_time
def test_one_blocking_client_takes_a_key_and_another_releases_it() -> None:
    largest = bytes(1_800_000)  # more than fits in a transaction
    with (
        testing.node(settings={"value_bytes_max": len(largest)}) as node,
        node.client(timeout_s=60) as sender,
        node.client(timeout_s=60) as worker,
    ):
        assert sender.put("task", '"7"', if_absent=True, ttl_s=600)
        assert not worker.delete("task", expect='"8"')
        assert not worker.typed(str).delete("task", expect="8")
        assert worker.typed(str).delete("task", expect="7")
        assert sender.put("task", largest)
        assert not worker.delete("task", expect=largest[1:] + b"x")
        assert worker.delete("task", expect=largest, previous=True).previous.value == largest


async def test_a_typed_delete_without_a_condition_passes_no_new_argument_to_a_wrapper(node, monkeypatch):
    """A program of an earlier release may have wrapped `delete`, for example to count its calls."""
    async with aio.connect(node.endpoint) as kv:
        await kv.put("key", "1")
        delete = kv.delete
        monkeypatch.setattr(kv, "delete", lambda key, *, previous=False: delete(key, previous=previous))
        assert await kv.typed(JSON).delete("key")

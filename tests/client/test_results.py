"""What programs expect of results, and of errors: that they read as the code around them does."""

from __future__ import annotations

import asyncio
import inspect
import pickle
import re
from unittest.mock import create_autospec, patch

import pytest

from paxoskv import JSON, aio, sync
from paxoskv.aio import Cache, Counter, Event, Lock
from paxoskv.client import ops
from paxoskv.client.calls.bulk_writes import KEYS_MAX
from paxoskv.errors import BadRequest, InvalidValue, NotANumber, TooLarge
from tests.client.fake import FakeNode, refuse
from tests.virtual_time import in_thread

pytestmark = pytest.mark.core

PATIENCE_S = 30.0

is_coroutine_function = (inspect if hasattr(inspect, "markcoroutinefunction") else asyncio).iscoroutinefunction
"""The one that knows functions that are only marked as such."""


async def test_a_result_is_false_if_nothing_was_changed_or_found(kv: aio.Client) -> None:
    assert not await kv.get("k")
    assert not await kv.put("k", "v", if_present=True)
    assert await kv.cas("k", "v", absent=True)
    assert not await kv.cas("k", "w", absent=True)
    assert not await kv.put("k", "w", if_absent=True)
    assert not await kv.txn(compare=[ops.absent("k")])
    assert await kv.txn(compare=[ops.present("k")])
    assert await kv.get("k")
    assert await kv.count("k")
    assert await kv.put("k", "v")
    assert await kv.delete("k")
    assert not await kv.delete("k")
    assert not await kv.delete_range("k")
    assert not await kv.count("k")


async def test_reads_and_operations_that_find_or_write_nothing_are_false(kv):
    await kv.put("owner", "ana")
    for key, is_found in ("none", False), ("owner", True):
        steps = [ops.put(key, "ben", if_present=True), ops.range(key), ops.range(key, count_only=True)]
        results = [await kv.get_many([key]), await kv.range(key), await kv.sorted_range(key, by="created")]
        done = await kv.txn(then=[*steps, ops.sorted_range(key), ops.delete_range(key)])
        assert done
        assert [bool(result) for result in (*results, *done.results)] == [is_found] * 8
    assert not await kv.put_many({})


def test_an_empty_page_is_true_if_more_follow():
    assert aio.RangeResult((), aio.Continuation(7, b"k"), 7, 7, (1, 1))
    assert ops.Page(0, True, ())


async def test_a_cas_with_the_revision_zero_creates_only_a_missing_key(kv):
    views = kv, kv.scoped("guarded/").guarded(ops.absent("halt")), kv.scoped("typed/").typed(str)
    for view in views:
        created = await view.cas("k", "first", revision=0)
        refused = await view.cas("k", "second", revision=0)
        assert (created.succeeded, refused.succeeded, refused.current.modified) == (True, False, created.revision)


@in_thread
def test_the_blocking_client_knows_the_revision_zero_and_false_results(node):
    with sync.connect(node.endpoint, timeout_s=PATIENCE_S) as kv:
        assert not any([kv.get_many(["k"]), kv.range("k"), kv.sorted_range("k")])
        assert [bool(kv.cas("k", "v", revision=0, ttl_s=60)) for _ in range(2)] == [True, False]
        assert not any(kv.txn(then=[ops.put("k", "w", if_absent=True)]).results)


async def test_entries_are_found_by_text_and_by_bytes(kv: aio.Client) -> None:
    await kv.put("ä", "1")
    entries = (await kv.get_many(["ä", "none"])).entries
    async with Cache(kv) as cache:
        ranged = await anext(kv.observe_range(""))
        for found in (entries, cache, ranged, pickle.loads(pickle.dumps(entries))):  # noqa: S301 - our own
            assert found["ä"] is found["ä".encode()]
            assert (found["ä"].value, found.get("none"), found.get("none", 7)) == (b"1", None, 7)
            assert found.get("ä") == found.get("ä".encode()) == found["ä"]
            assert ("ä" in found, "none" in found, b"none" in found, 7 in entries) == (True, False, False, False)
            with pytest.raises(KeyError):
                found["none"]


async def test_a_watch_goes_on_after_any_event(kv: aio.Client) -> None:
    """Also in the middle of a revision, and after a transaction that wrote one key several times."""
    async with kv.watch("k") as events:
        await kv.put_many({"k1": "1", "other": "", "k2": "2", "k3": "3"})
        await kv.txn(then=[ops.put("k1", "4"), ops.delete("k2"), ops.put("k1", "5")])
        await kv.put("k4", "6")
        told = [await events.next(PATIENCE_S)]
        while told[-1].value != b"6":
            told.append(await events.next(PATIENCE_S))
    for at, event in enumerate(told[:-1]):
        async with kv.watch("k", after=event) as later:
            assert [await later.next(PATIENCE_S) for _ in told[at + 1 :]] == told[at + 1 :]
    with pytest.raises(BadRequest, match="revision or after, not both"):
        kv.watch("k", revision=1, after=told[0])
    with pytest.raises(TypeError, match="after must be an event"):
        kv.watch("k", after=told[0].revision)


async def test_an_event_of_other_keys_leaves_nothing_out(kv: aio.Client) -> None:
    await kv.put_many({"a": "1", "b": "2"})
    event = Event(1, b"z", None, None, False)
    async with kv.watch(after=event) as events:
        assert [(await events.next(PATIENCE_S)).key, (await events.next(PATIENCE_S)).key] == [b"a", b"b"]


async def test_a_typed_view_tells_null_from_nothing_and_has_revisions(kv: aio.Client) -> None:
    typed = kv.typed(JSON)
    assert await typed.find("k") is None
    assert await typed.cas("k", None, absent=True)
    found = await typed.find("k")
    assert found is not None
    assert (found.key, found.value, found.revision) == (b"k", None, 1)
    events = typed.watch("k", revision=1)
    assert await typed.cas("k", [1], revision=found.revision)
    assert not await typed.cas("k", [2], revision=found.revision)
    assert [(await anext(events)).value, (await anext(events)).value] == [None, [1]]
    await events.aclose()


async def test_objects_say_what_they_are(node: FakeNode, kv: aio.Client) -> None:
    assert repr(kv) == f"<Client of {node.endpoint}>"
    assert repr(kv.scoped("a/")) == "<Store of the keys that begin with b'a/'>"
    assert repr(Lock(kv, "jobs")) == "<Lock: the lock 'jobs'>"
    assert repr(kv.watch("a/")) == "<Watch of b'a/' to b'a0', read up to revision 0>"
    assert repr(kv.lease()) == "<Lease, not entered>"
    async with kv.lease(5) as lease, Cache(kv, "a/") as cache:
        assert (repr(lease), repr(cache)) == ("<Lease 1 of 5 s>", "<Cache of b'a/': 0 keys, as of revision 0>")
    assert repr(sync.connect(node.endpoint)) == f"<blocking Client of {node.endpoint}>"


@pytest.mark.parametrize("name", sync.__all__)
def test_the_help_of_the_blocking_client_knows_no_event_loop(name: str) -> None:
    face = getattr(sync, name)
    for method in [face, *(getattr(face, one) for one in dir(face) if not one.startswith("_"))]:
        text = f"{inspect.signature(method)} {method.__doc__}" if inspect.isfunction(method) else f"{method.__doc__}"
        assert re.findall(r"async \w+|await|[Cc]oroutine|Async\w+", text) == []


@pytest.mark.parametrize("face", [aio.Client, aio.Lock, aio.Election, aio.Queue, aio.TypedStore])
def test_mocks_know_what_is_awaited(face: type) -> None:
    mock = create_autospec(face, instance=True)
    for name, method in inspect.getmembers(face, inspect.isfunction):
        returned = str(inspect.signature(method).return_annotation)
        if not name.startswith("_") and (inspect.iscoroutinefunction(method) or returned.startswith("Coroutine")):
            assert is_coroutine_function(getattr(mock, name)), name


async def test_errors_name_the_key(kv: aio.Client) -> None:
    await kv.put("good", "1")
    await kv.put("odd", b"{\xff")
    await kv.put("worse", b"{")
    typed = kv.typed(JSON)
    with pytest.raises(NotANumber, match="odd"):
        await kv.incr("odd")
    with pytest.raises(NotANumber, match="odd"):
        await Counter(kv, "odd").value()
    with pytest.raises(InvalidValue, match="odd"):
        await typed.get("odd")
    with pytest.raises(InvalidValue, match="worse"):
        await typed.update("worse", lambda value: value)
    with pytest.raises(ValueError, match="odd"):
        [item async for item in typed.scan()]
    async with kv.watch("k") as events:
        with pytest.raises(TimeoutError, match=r"no change came within 0\.01 s"):
            await events.next(0.01)


async def test_any_number_of_keys_is_written(node: FakeNode, kv: aio.Client) -> None:
    """The last value of each counts, also where they are in different transactions."""
    count = 3 * KEYS_MAX
    items = [(f"k{number % count}", str(number)) for number in range(2 * count)]
    assert await kv.put_all(iter(items)) == len(items)
    assert {entry.key.decode(): entry.value.decode() async for entry in kv.scan()} == dict(items)
    assert await kv.put_all({"large": bytes(1 << 20), "small": ""}) == 2
    assert await kv.put_all([]) == 0
    node.always["txn"] = refuse(4)
    with pytest.raises(BadRequest):
        await kv.put_all({"": ""})


async def test_two_values_of_any_allowed_size_are_compared_and_set(kv: aio.Client) -> None:
    old, new = b"1" * (3 << 19), b"2" * (3 << 19)
    await kv.put("k", old)
    for keep_lease in (False, True):
        assert await kv.cas("k", new, expect=old, keep_lease=keep_lease)
        result = await kv.cas("k", new, expect=old, keep_lease=keep_lease)
        assert (bool(result), result.current) == (False, (await kv.get("k")).entry)
        old, new = new, old
    for expect in (b"", old):
        with pytest.raises(TooLarge):
            await kv.cas("k", old + b"3", expect=expect)


@in_thread
def test_a_blocking_scan_changes_threads_for_pages_alone(node: FakeNode) -> None:
    with sync.connect(node.endpoint) as kv:
        assert kv.put_all((f"k{number}", "1") for number in range(250)) == 250
        with patch.object(kv._thread, "call", wraps=kv._thread.call) as call:
            assert len(list(kv.scan("k", page_size=100))) == 250
            assert len(list(kv.typed(JSON).scan("k"))) == 250
        assert 0 < call.call_count <= 8

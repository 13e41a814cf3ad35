"""The page's reads of keys, their history, leases and locks."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

import paxoskv
from paxoskv.web import history, local_reads, lock_and_lease_lists, read_requests
from paxoskv.web.entry_encoding import ESCAPED_BYTES_MAX, VALUE_BYTES_SHOWN, to_id
from tests.support import PortLease, eventually
from tests.web.nodes import Visitor, config_in, running

Ask = Callable[..., Awaitable[dict[str, Any]]]


@pytest.fixture
async def served(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[Visitor, paxoskv.Client, Ask]]:
    """Who asks a node, a client of it, and a function that asks what the page asks; bytes become ids."""
    monkeypatch.setattr("paxoskv.node.keys.revision_times.PRECISE_S", 600)  # a pause would leave changes undated
    config = config_in(tmp_path, ports)
    async with running(config) as visitor, paxoskv.connect(config.listen_client, timeout_s=20) as kv:

        async def ask(name: str, **query: object) -> dict[str, Any]:
            sent = {key: to_id(value) if isinstance(value, bytes) else str(value) for key, value in query.items()}
            async with visitor.session.get(f"/page/{name}", params=sent) as response:
                text = await response.text()
                assert response.status == 200, text
                found: dict[str, Any] = json.loads(text)
                return found

        yield visitor, kv, ask


def called(rows: list[dict[str, Any]]) -> list[Any]:
    """Return the names of keys, and folders with their counts."""
    return [(row["text"], row["count"]) if "folder" in row else row["text"] for row in rows]


async def test_keys_lie_in_folders(served: tuple[Visitor, paxoskv.Client, Ask]) -> None:
    _, kv, ask = served
    await kv.put_many(dict.fromkeys(("a", "a/1", "a/b/2", "a/b/3", "/r", "z", "a0"), "x"))
    top = await ask("keys")
    assert called(top["rows"]) == [("/", 1), "a", ("a/", 3), "a0", "z"]
    assert (top["total"], top["next"], top["leader"]) == (7, None, 1)
    assert called((await ask("keys", prefix=b"a/"))["rows"]) == ["a/1", ("a/b/", 2)]
    assert called((await ask("keys", prefix=b"a"))["rows"]) == ["a", ("a/", 3), "a0"]
    assert called((await ask("keys", prefix=b"a", flat=1))["rows"]) == ["a", "a/1", "a/b/2", "a/b/3", "a0"]

    same = await ask("keys", seen=top["mark"])
    assert (same["is_same"], "rows" in same) == (True, False)
    await kv.delete("z")
    assert "rows" in await ask("keys", seen=top["mark"])


async def test_long_lists_come_in_pages(served: tuple[Visitor, paxoskv.Client, Ask]) -> None:
    _, kv, ask = served
    names = [f"k{number:03}" for number in range(read_requests.ROWS + 1)]
    await kv.put_many(dict.fromkeys(names, "x"))
    for how in ({}, {"text": "K"}):
        first = await ask("keys", prefix=b"k", **how)
        rest = await ask("keys", prefix=b"k", after=first["next"], **how)
        assert called(first["rows"] + rest["rows"]) == names
        assert (len(rest["rows"]), rest["next"], rest["total"]) == (1, None, len(names))
    await kv.put_many({"long/" + "x" * 4000 + str(number): "x" for number in range(40)})
    assert 1 < len((await ask("keys", prefix=b"long/"))["rows"]) < 40, "an answer has bounds in bytes as well"


@pytest.mark.parametrize("count", [6, 8])
async def test_the_pages_of_every_list_have_each_row_once(served, monkeypatch, count: int) -> None:
    _, kv, ask = served

    async def pages(name: str, field: str, going_on: str = "after", **query: object) -> list[dict[str, Any]]:
        found = [await ask(name, **query)]
        while found[-1]["next"] is not None and len(found) < 4:
            found.append(await ask(name, **query, **{going_on: found[-1]["next"]}))
        assert [len(page[field]) for page in found] == {6: [3, 3], 8: [3, 3, 2]}[count]
        return [row for page in found for row in page[field]]

    for module, limit in (
        (read_requests, "ROWS"),
        (history, "CHANGES"),
        (lock_and_lease_lists, "LEASES"),
        (lock_and_lease_lists, "LOCKS"),
    ):
        monkeypatch.setattr(module, limit, 3)
    names, leases, revisions = [f"n/{number}" for number in range(count)], [], []
    for name in names:
        leases.append((await kv.grant(600)).lease)
        await kv.put(f"{name}/.lock/{leases[-1]:016x}", "", lease=leases[-1])
        revisions.append((await kv.put_many({f"k/{name}": "", "one": ""})).revision)
    for how in ({"prefix": b"k/n/"}, {"prefix": b"k/", "flat": 1}, {"text": "K/N"}):
        assert called(await pages("keys", "rows", **how)) == [f"k/{name}" for name in names]
    assert called(await pages("keys", "rows", prefix=b"n/")) == [(f"{name}/", 1) for name in names]
    assert [int(row["lease"]) for row in await pages("leases", "leases")] == sorted(leases)
    assert [row["text"] for row in await pages("locks", "locks")] == names
    assert [row["revision"] for row in await pages("history", "changes", "before", id=b"one")] == revisions[::-1]
    assert [row["revision"] for row in (await ask("recent", prefix=b"k/"))["changes"]] == revisions[:-4:-1]
    await kv.put_many({"k/n/2": bytes(1000), "k/n/0": bytes(500)})
    largest = await ask("sizes", prefix=b"k/n/")
    assert (called(largest["rows"])[:2], len(largest["rows"]), largest["total"]) == (["k/n/2", "k/n/0"], 3, count)


async def test_sizes_end_with_what_was_measured_when_the_time_is_up(
    served: tuple[Visitor, paxoskv.Client, Ask], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, kv, ask = served
    await kv.put_many(dict.fromkeys(["a", "b/1", "b/2", "c"], ""))
    assert not (await ask("sizes"))["is_partial"]
    answers = iter([False, True])
    monkeypatch.setattr("paxoskv.node.reads.ls_and_history.SIZED_KEYS", 2)
    monkeypatch.setattr(local_reads.State, "is_out_of_time", property(lambda _: next(answers)))
    found = await ask("sizes")
    assert (called(found["rows"]), found["total"], found["is_partial"]) == ([("b/", 1), "a"], 2, True)


async def test_a_search_looks_at_names_and_says_how_far_it_came(
    served: tuple[Visitor, paxoskv.Client, Ask], monkeypatch: pytest.MonkeyPatch
) -> None:
    _, kv, ask = served
    for first in range(0, 1200, 100):
        await kv.put_many({f"n/{number}": "x" for number in range(first, first + 100)})
    await kv.put_many({"n/Färbe": "x", "m": "färbe"})
    assert called((await ask("keys", text="RBE"))["rows"]) == ["n/Färbe"]
    monkeypatch.setattr(local_reads, "SEARCH_S", 0)
    parts = [await ask("keys", text="färbe")]
    while parts[-1]["next"] is not None:
        assert parts[-1]["is_partial"]
        parts.append(await ask("keys", text="färbe", after=parts[-1]["next"]))
    assert (len(parts), called(parts[-1]["rows"])) == (2, ["n/Färbe"])


async def test_a_key_is_told_with_its_times_and_its_lease(served: tuple[Visitor, paxoskv.Client, Ask]) -> None:
    visitor, kv, ask = served
    lease = (await kv.grant(60)).lease
    await kv.put("k", "v", lease=lease)

    async def dated() -> dict[str, Any] | None:
        found = await ask("key", id=b"k")
        return found if found["modified_s"] else None

    found = await eventually(dated, 20, "a look at the state")
    assert abs(found["now_s"] - found["modified_s"]) < 20
    assert (found["value_text"], found["lease"], found["lease_ttl_ms"]) == ("v", lease, 60_000)
    assert 0 < found["lease_ms"] <= 60_000
    assert not found["may_change"], "nobody has logged in"
    assert not (await ask("key", id=b"nowhere"))["exists"]
    await kv.put_many({"long": "x" * (VALUE_BYTES_SHOWN + 1), "binary": b"\xff" * (ESCAPED_BYTES_MAX + 1)})
    for name in (b"long", b"binary"):
        cut = await ask("key", id=name)
        assert (cut["is_cut"], cut["value_text"]) == (True, None)
    async with visitor.session.get("/page/value", params={"id": to_id(b"binary")}) as response:
        assert await response.read() == b"\xff" * (ESCAPED_BYTES_MAX + 1)
        assert response.headers["Content-Disposition"] == 'attachment; filename="binary"'


async def test_a_key_that_expires_has_no_lease_and_its_past_tells_why_it_is_gone(
    served: tuple[Visitor, paxoskv.Client, Ask],
) -> None:
    _, kv, ask = served
    await kv.put("k", "v", ttl_s=60)
    found = await ask("key", id=b"k")
    assert 0 < found["expires_ms"] <= 60_000
    assert (found["lease"], found["lease_ms"], found["lease_ttl_ms"]) == (0, None, None)
    await kv.touch("k", 0.05)
    await eventually(lambda: _is_gone(ask), 20, "the end of the key")
    for question in ({"name": "history", "id": b"k"}, {"name": "recent"}):
        changes = (await ask(**question))["changes"]
        assert [change["has_expired"] for change in changes] == [True, False, False]
    await kv.put("k", "v")
    await kv.delete("k")
    assert not (await ask("history", id=b"k"))["changes"][0]["has_expired"]


async def test_answers_with_remaining_lease_times_are_not_cached_by_revision(
    served: tuple[Visitor, paxoskv.Client, Ask],
) -> None:
    _, kv, ask = served
    lease = (await kv.grant(60)).lease
    await kv.put_many({"k": "v", "line/.lock/1": ""}, lease=lease)
    await kv.put("expires", "v", ttl_s=60)
    for question in (
        {"name": "leases"},
        {"name": "locks"},
        {"name": "key", "id": b"k"},
        {"name": "key", "id": b"expires"},
    ):
        assert (await ask(**question))["mark"] is None, "the page would go on showing the old time"
    assert (await ask("keys"))["mark"]


async def test_the_past_of_a_key_comes_in_pages_across_its_deletion(
    served: tuple[Visitor, paxoskv.Client, Ask],
) -> None:
    visitor, kv, ask = served
    for number in range(history.CHANGES):
        await kv.put("k", str(number))
    await kv.delete("k")
    await kv.put("k", "again")
    first = await ask("history", id=b"k")
    rest = await ask("history", id=b"k", before=first["next"])
    values = [change.get("value_text") for change in first["changes"] + rest["changes"]]
    assert values == ["again", None, *map(str, reversed(range(history.CHANGES)))]
    assert rest["next"] is None
    assert (await ask("key", id=b"k", revision=3))["value_text"] == "2"
    assert [change["revision"] for change in (await ask("recent"))["changes"][:2]] == [52, 51]

    await kv.compact(51)
    assert [change["revision"] for change in (await ask("history", id=b"k"))["changes"]] == [52]
    for path, status in {
        "key?id=aw&revision=3": 410,
        "value?id=aw&revision=51": 404,
        "key?id=aw&revision=99": 400,
        "key?id=aw&revision=x": 400,
        "key?id=": 400,
        "key?id=*": 400,
        "keys?text=" + "x" * 2000: 400,
        "nothing": 404,
    }.items():
        assert (await visitor.get(f"/page/{path}"))[0] == status, path


async def test_the_lock_list_has_holders_waiters_and_times(served: tuple[Visitor, paxoskv.Client, Ask]) -> None:
    _, kv, ask = served
    await eventually(lambda: _is_dated(ask), 20, "a look at the state")
    async with paxoskv.RWLock(kv, "files").read(), paxoskv.Election(kv, "boss", value="host7"):
        first = paxoskv.Lock(kv, "jobs/nightly", value="host1")
        await first.acquire()
        second = asyncio.create_task(paxoskv.Lock(kv, "jobs/nightly", value="host2").acquire())
        await eventually(lambda: _waits(ask), 20, "somebody who waits")
        found = (await ask("locks"))["locks"]
        assert [(lock["text"], lock["kind"], lock["holding"], lock["waiting"]) for lock in found] == [
            ("boss", "election", 1, 0),
            ("files", "rwlock", 1, 0),
            ("jobs/nightly", "lock", 1, 1),
        ]
        assert found[2]["holders"][0]["value"] == ["host1"]
        await asyncio.sleep(1.1)  # the node looks at its clock once a second
        await first.release()
        await second
        [lock] = (await ask("locks", text="NIGHT"))["locks"]
        [holder] = lock["holders"]
        assert (holder["value"], lock["waiting"]) == (["host2"], 0)
        assert holder["came_s"] < holder["since_s"], "his turn came when the first one left"
        leases = await ask("leases")
        assert (leases["total"], [lease["keys"] for lease in leases["leases"]]) == (3, [1, 1, 1])


async def test_the_holders_of_etcd_are_shown_with_ours(served: tuple[Visitor, paxoskv.Client, Ask]) -> None:
    _, kv, ask = served
    lease = await kv.grant(600, id=0xABC, shared=True)
    await kv.put_many({"boss/abc": "host7", "jobs/abc": "", "only/abc": "", "data/other": ""}, lease=lease)
    waiting = asyncio.create_task(paxoskv.Lock(kv, "jobs").acquire())
    await eventually(lambda: _waits(ask), 20, "somebody who waits")
    found = (await ask("locks"))["locks"]
    assert [(lock["text"], lock["kind"], lock["holding"], lock["waiting"]) for lock in found] == [
        ("boss", "election", 1, 0),
        ("jobs", "lock", 1, 1),
        ("only", "lock", 1, 0),
    ]
    assert [lock["holders"][0]["text"] for lock in found] == ["boss/abc", "jobs/abc", "only/abc"]
    await kv.revoke(lease)
    await waiting
    [lock] = (await ask("locks"))["locks"]
    assert lock["holders"][0]["text"].startswith("jobs/.lock/")


async def _is_dated(ask: Ask) -> bool:
    return (await ask("keys"))["times_since_s"] is not None


async def _is_gone(ask: Ask) -> bool:
    return not (await ask("key", id=b"k"))["exists"]


async def _waits(ask: Ask) -> bool:
    return any(lock["waiting"] for lock in (await ask("locks"))["locks"])

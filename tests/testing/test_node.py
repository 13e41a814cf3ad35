"""A node inside the process of the test: real, quick, and gone afterwards."""

from __future__ import annotations

import asyncio
import gc
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import paxoskv
import paxoskv.sync
from paxoskv import testing
from tests.support import only_threads

PATIENCE_S = 60.0


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where temporary directories are made."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    return tmp_path


async def test_asyncio_node_serves_and_leaves_nothing_behind(temporary: Path) -> None:
    threads = set(threading.enumerate())
    async with testing.node() as node, node.client(timeout_s=PATIENCE_S) as kv:
        assert (await kv.put("greeting", "hello")).revision == 1
        assert (await kv.get("greeting")).value == b"hello"
        assert (await node.status())["role"] == "leader"
    assert os.listdir(temporary) == []
    await only_threads(threads)


def test_blocking_node_serves_and_leaves_nothing_behind(temporary: Path) -> None:
    threads = set(threading.enumerate())
    with testing.node() as node:
        with node.client(timeout_s=PATIENCE_S) as kv:
            kv.put("greeting", "hello")
        assert node.status()["revision"] == 1

        async def story() -> bytes | None:
            async with node.aio.client(timeout_s=PATIENCE_S) as aio:
                return (await aio.get("greeting")).value

        assert asyncio.run(story()) == b"hello"
    assert os.listdir(temporary) == []
    asyncio.run(only_threads(threads))


def test_a_test_node_writes_its_journal_as_in_production(temporary: Path) -> None:
    """What a test sees is what a server does: nothing is kept in memory alone."""
    with testing.node() as node:
        with node.client(timeout_s=PATIENCE_S) as kv:
            kv.put("k", "the only value")
        (log,) = temporary.glob("*/node1/journal.db-wal")
        assert b"the only value" in log.read_bytes()


@pytest.mark.parametrize("start", [testing.node, lambda: testing.cluster(1)], ids=["node", "cluster"])
def test_a_node_starts_in_a_folder_with_any_name(start, temporary: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = temporary / "é 漢字 \U0001f600 \U00020bb7 \u2028\x7f\x85\n\"\\'%41?#"
    folder.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(folder))
    with start() as started, started.client(timeout_s=PATIENCE_S) as kv:
        assert kv.put("k", "v").revision == 1
        assert list(folder.rglob("journal.db"))


async def test_both_clients_get_too_large_for_a_transaction_of_any_length() -> None:
    items, words = {f"key{number}": "" for number in range(2000)}, "2000 operations: at most 128"
    async with testing.node() as node, node.client(timeout_s=PATIENCE_S) as kv:
        with pytest.raises(paxoskv.TooLarge, match=words):
            await kv.txn(otherwise=[paxoskv.ops.delete(key) for key in items])

        def put_many() -> None:
            with paxoskv.sync.connect(node.endpoints, timeout_s=PATIENCE_S) as blocking:
                blocking.put_many(items)

        with pytest.raises(paxoskv.TooLarge, match=words):
            await asyncio.to_thread(put_many)


def test_nodes_side_by_side_are_strangers() -> None:
    with ThreadPoolExecutor(4) as threads:

        def story(number: int) -> int:
            with testing.node() as node, node.client(timeout_s=PATIENCE_S) as kv:
                return kv.put("k", str(number)).revision

        assert list(threads.map(story, range(8))) == [1] * 8


def test_a_test_node_does_not_freeze_the_objects_of_the_test() -> None:
    """The node freezes no object and thaws none. The count of frozen objects may fall, because they can be freed."""
    ours: list[object] = []
    before = gc.get_freeze_count()
    with testing.node():
        assert any(one is ours for one in gc.get_objects()), "frozen objects are not listed"
        assert 0 < gc.get_freeze_count() <= before


def test_settings_reach_the_node() -> None:
    with testing.node(settings={"value_bytes_max": 10}) as node, node.client(timeout_s=PATIENCE_S) as kv:
        with pytest.raises(paxoskv.TooLarge):
            kv.put("k", "longer than ten bytes")
        kv.put("k", "short")


def test_a_given_directory_keeps_its_data(tmp_path: Path) -> None:
    with testing.node(settings={"dir": tmp_path}) as node, node.client(timeout_s=PATIENCE_S) as kv:
        kv.put("k", "kept")
    with testing.node(settings={"dir": str(tmp_path)}) as node, node.client(timeout_s=PATIENCE_S) as kv:
        assert kv.get("k").value == b"kept"


def test_a_given_number_and_addresses_are_used(ports) -> None:
    client, peer = (f"127.0.0.1:{port}" for port in ports.take(2))
    with testing.node(settings={"node": 7, "cluster": f"7={peer}", "listen_client": client}):
        [member] = paxoskv.sync.node_status(client, timeout_s=PATIENCE_S)["members"]
    assert (member["node"], member["address"]) == (7, peer)


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"colour": "blue"}, "unknown setting colour"),
        ({"window": 0}, "window must be"),
        ({"cluster": "1=127.0.0.1:1,2=127.0.0.1:2"}, "cluster names other members.*paxoskv.serve"),
    ],
)
def test_wrong_settings_are_told_and_nothing_is_left(temporary: Path, settings: dict[str, object], words: str) -> None:
    threads = set(threading.enumerate())
    with pytest.raises(ValueError, match=words):
        testing.node(settings=settings).__enter__()
    assert os.listdir(temporary) == []
    asyncio.run(only_threads(threads))


async def test_a_cancelled_start_leaves_nothing_behind(temporary: Path) -> None:
    threads = set(threading.enumerate())
    starting = asyncio.create_task(testing.node().__aenter__())
    await asyncio.sleep(0)
    starting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await starting
    assert os.listdir(temporary) == []
    await only_threads(threads)

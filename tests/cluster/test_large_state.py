"""A state so large that it is on disk only twice: full disks, and peers that fail while they send it (P9, P15)."""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import count

import pytest

from paxoskv import OutcomeUnknown, Unavailable
from paxoskv.storage.checkpoints import DRAFT, FETCHED, LARGE_BYTES, NEWEST, OLDER
from tests.cluster.clusters import Cluster
from tests.disks import empty, fill, mounted
from tests.support import eventually

pytestmark = pytest.mark.long

VALUE = os.urandom(256 << 10)
KEYS = LARGE_BYTES // len(VALUE) + 8
DISK_BYTES = 200 << 20
FLAGS = ("--history-bytes-max", str(1 << 20), "--election-timeout-s", "4")
PATIENCE_S = 100


def size_of(node, name):
    with suppress(FileNotFoundError):
        return (node.directory / name).stat().st_size
    return 0


async def write_until(kv, condition):
    """Write every key, and then overwrite them in turn."""
    for number in count():
        if number >= KEYS and condition():
            return
        await kv.put(f"data/{number % KEYS}", VALUE)


async def status_says(node, text):
    async def says():
        return text in ((await node.status())["error"] or "")

    await eventually(says, PATIENCE_S, f"{text!r} in the status")


def fill_between_checkpoints(node):
    """Fill the disk, unless the node has given up its older checkpoint just now. Return whether it is full."""
    node.pause()
    if has_both := size_of(node, OLDER) and size_of(node, NEWEST):
        fill(node.directory)
    node.resume()
    return has_both


@pytest.mark.root
async def test_a_disk_fills_up_beside_one_checkpoint_and_deleted_data_leaves_a_full_disk(tmp_path, ports):
    cluster = Cluster(tmp_path, ports, count=1, flags=FLAGS)
    node = cluster[1]
    with mounted(node.directory, DISK_BYTES):
        async with cluster, cluster.connect(PATIENCE_S) as kv:
            await write_until(kv, lambda: size_of(node, OLDER) and size_of(node, NEWEST) > LARGE_BYTES)
            await write_until(kv, lambda: size_of(node, DRAFT))
            node.pause()
            fill(node.directory)
            node.resume()
            await node.speaks("there is no room for a checkpoint")
            with suppress(Unavailable, OutcomeUnknown):
                await write_until(kv.with_timeout(2), lambda: False)
            node.kill()
            node.start()
            await status_says(node, "disk full")
            empty(node.directory)
            assert (await kv.count("data/")).keys == KEYS

            await write_until(kv, lambda: min(size_of(node, OLDER), size_of(node, NEWEST)) > LARGE_BYTES)
            await kv.delete_range("data/")
            await eventually(lambda: fill_between_checkpoints(node), PATIENCE_S)
            await eventually(lambda: 0 < size_of(node, "journal.db") < 4 << 20, PATIENCE_S, "a small journal")
            await kv.put("after", "the delete")


async def leave_behind(cluster, kv):
    """Stop node 3, and write until it needs a large state from a peer."""
    cluster[3].kill()
    slot = (await (await cluster.leader()).status())["commit_slot"]

    async def is_trimmed():
        await write_until(kv, lambda: True)
        return min([(await cluster[number].status())["compacted_slot"] for number in (1, 2)]) > slot

    await eventually(is_trimmed, PATIENCE_S, "trimmed journals")


@pytest.mark.root
async def test_a_node_without_room_for_a_peers_state_says_so_and_copies_it_when_there_is_room(tmp_path, ports):
    cluster = Cluster(tmp_path, ports, flags=FLAGS)
    node = cluster[3]
    with mounted(node.directory, DISK_BYTES):
        async with cluster, cluster.connect(PATIENCE_S) as kv:
            await leave_behind(cluster, kv)
            fill(node.directory)
            hog = node.directory / "hog"
            os.truncate(hog, hog.stat().st_size - LARGE_BYTES)
            node.start()
            await status_says(node, "has no room for the state of a peer")
            empty(node.directory)
            await eventually(lambda: size_of(node, FETCHED), PATIENCE_S)
            node.pause()
            fill(node.directory)
            node.resume()
            await node.speaks(f"{FETCHED} cannot grow")
            empty(node.directory)
            await cluster.agreement(PATIENCE_S)


@pytest.mark.parametrize("fault", ["kill", "pause"])
async def test_a_copy_ends_although_peers_fail_while_it_is_sent_and_while_it_is_loaded(tmp_path, ports, fault):
    cluster = Cluster(tmp_path, ports, flags=FLAGS)
    node = cluster[3]
    async with cluster, cluster.connect(PATIENCE_S) as kv:
        await write_until(kv, lambda: True)
        await leave_behind(cluster, kv)
        node.start()
        await eventually(lambda: size_of(node, FETCHED), PATIENCE_S)
        node.pause()
        first = cluster[int(node.said().rpartition("copying the state of a peer peer=")[2][0])]
        second = cluster[3 - first.number]
        getattr(first, fault)()
        node.resume()

        async def has_dropped_its_state():
            return "loading" in ((await node.status())["error"] or "") or "continuing from" in node.said()

        await eventually(has_dropped_its_state, PATIENCE_S)
        getattr(second, fault)()
        await node.speaks("continuing from the state of a peer")
        for peer in (first, second):
            (peer.start if fault == "kill" else peer.resume)()
        await cluster.agreement(PATIENCE_S)
        assert (await kv.count("data/")).keys == KEYS

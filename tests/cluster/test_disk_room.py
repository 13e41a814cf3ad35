"""A disk that the node itself fills: the way out is a checkpoint, and there is always room for one (P9)."""

from __future__ import annotations

import asyncio
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from paxoskv import DiskFull, OutcomeUnknown, Unavailable
from tests.cluster.clusters import Cluster
from tests.support import eventually

pytestmark = pytest.mark.root

DISK_BYTES = 48 << 20
VALUE_BYTES = 256 << 10
FLAGS = ("--ballast-bytes", str(1 << 20), "--scrub-s", "0", "--history-bytes-max", str(1 << 20))


def on_small_disk(directory):
    """Return what starts a command with a file system of its own at `directory`, which nobody else sees.

    It is gone with the command's processes. Skips where that is not permitted.
    """
    mount = f"mount -t tmpfs -o size={DISK_BYTES} tmpfs {directory}"
    through = ["unshare", "--mount", "sh", "-c", f'{mount} && exec "$@"', "sh"]
    directory.mkdir(parents=True)
    try:
        tried = subprocess.run([*through, "true"], capture_output=True, text=True, timeout=60)
    except FileNotFoundError:
        pytest.skip("there is no unshare command, so no small disk")
    if tried.returncode:
        pytest.skip(f"a small disk needs a mount namespace of its own: {tried.stderr.strip()}")
    return through


@pytest.fixture
def cluster(tmp_path, ports):
    made = Cluster(tmp_path, ports, count=1, flags=FLAGS)
    made[1].through = on_small_disk(made[1].directory)
    return made


async def test_overwrites_go_on_for_ever_on_a_disk_that_they_have_filled(cluster):
    async with cluster, cluster.connect() as kv:
        for number in range(5 * DISK_BYTES // VALUE_BYTES // 2):
            await kv.put(b"k%d" % (number % 4), bytes(VALUE_BYTES))
        assert (await cluster[1].status())["healthy"]


async def test_writes_stop_while_a_checkpoint_has_room_and_go_on_when_there_is_more(cluster):
    """What is there stays readable; a status and the error name the disk."""
    async with cluster, cluster.connect(timeout_s=3.0) as kv:
        disk = Path(f"/proc/{cluster[1].running.pid}/root{cluster[1].directory}")
        # What is freed later has to hold three checkpoints of as many keys as the rest of the disk can take.
        (disk / "of somebody else").write_bytes(bytes(DISK_BYTES // 2))
        keys, refusal = 0, None
        async with asyncio.timeout(90):
            while refusal is None:
                with suppress(OutcomeUnknown, Unavailable):
                    try:
                        await kv.put(b"%d" % keys, bytes(VALUE_BYTES))
                    except DiskFull as error:
                        refusal = str(error)
                    keys += 1
        assert "disk full, free space in" in refusal
        status = await cluster[1].status()
        assert not status["healthy"]
        assert "disk full, free space in" in status["error"]
        assert (await kv.get(b"0", consistency="stale")).value == bytes(VALUE_BYTES)
        (disk / "of somebody else").unlink()

        async def goes_on():
            with suppress(Unavailable, OutcomeUnknown):
                return await kv.put(b"0", b"after")

        await eventually(goes_on, 20, "a write")  # 20 attempts of 3 s, within the limit for a whole test
        assert (await kv.get(b"0")).value == b"after"

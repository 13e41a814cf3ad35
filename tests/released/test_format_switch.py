"""A node is killed at each sync of its switch to XXH64. Its directory then opens whole."""

import asyncio
import faulthandler
from contextlib import suppress
from random import Random

import pytest

import paxoskv
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.launcher.process import THIS
from paxoskv.storage.checkpoint_framing import Checksum
from paxoskv.storage.checkpoints import NEWEST
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.shim.library import prepare
from paxoskv.verification.verifier.exhaustive.kill_at_each_sync import BALLAST_BYTES, Ledger
from paxoskv.verification.verifier.exhaustive.power_failure import Loss, read_crash_state, read_files, write_files
from scripts.etcd.servers import call
from scripts.upgrade import COMMITS, PATIENCE_S
from tests.nodes import running
from tests.released.history import SWITCHED, earlier_release
from tests.support import eventually

pytestmark = [pytest.mark.long, pytest.mark.cluster]

VALUE_BYTES = 600_000
"""Two such values make a state that `defragment` saves."""
SYNCS_MAX = 100


async def write(node, ledger, *keys):
    async with paxoskv.connect(node.endpoint, timeout_s=PATIENCE_S) as kv:
        for key in keys:
            await ledger.put(kv, key, key.ljust(VALUE_BYTES))


async def save(node):
    await asyncio.to_thread(call, f"{LOOPBACK}:{node.addresses.http}", "maintenance/defragment")


async def switch(node, ledger):
    with suppress(paxoskv.PaxoskvError, OSError):
        await eventually(lambda: SWITCHED in node.process.output(), PATIENCE_S)
        await write(node, ledger, "new")
        await save(node)


def image_of(directory):
    """Return the shim's durable image of a directory in which everything is synced."""
    inodes = {path: path.stat().st_ino for path in directory.iterdir()}
    names = "".join(f"{inode} {path.name}\n" for path, inode in inodes.items())
    return {"names": names.encode(), **{str(inode): path.read_bytes() for path, inode in inodes.items()}}


def calls_damaged(text):
    """The file `times` is not synced, so any power cut may spoil it."""
    return [line for line in text.splitlines() if "damaged" in line and "revision_times" not in line]


async def test_a_kill_at_any_sync_of_the_switch_loses_nothing(tmp_path, caplog):
    """P82. The kills begin with the start, whose first batch brings the switch, and end with a new checkpoint."""
    faulthandler.cancel_dump_traceback_later()  # a loaded machine may need minutes, and each wait has its own deadline
    previous = earlier_release(COMMITS["0.13.0"], tmp_path / "released")
    shim = prepare(tmp_path)
    if shim.trouble is not None:
        pytest.skip(f"syncs cannot be counted here: {shim.trouble}")
    cluster = await Cluster.found(tmp_path, 1, shim, 0, {"ballast_bytes": BALLAST_BYTES}, previous, has_http=True)
    node, durable, old = cluster.member(1), tmp_path / "durable", Ledger()
    try:
        await cluster.start(1)
        assert await cluster.wait_until_it_answers(1, PATIENCE_S)
        await write(node, old, "old 1", "old 2")
        await save(node)
        await cluster.terminate(1)
        before = read_files(node.directory)
        for number in range(1, SYNCS_MAX):
            write_files(node.directory, before)
            write_files(durable, image_of(node.directory))
            node.page.reset()
            node.page.kill_at_sync(number)
            node.build, node.durable = THIS, durable
            process = await cluster.start(1, may_end=True)
            node.durable, ledger = None, Ledger()
            ledger.acknowledged |= old.acknowledged
            tasks = [asyncio.create_task(work) for work in (switch(node, ledger), process.wait())]
            done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in pending:
                task.cancel()
            await asyncio.wait(tasks)
            done.pop().result()
            await cluster.kill(1)
            node.page.reset()
            crashed = read_crash_state(node.directory, durable)
            for loss in Loss:
                write_files(node.directory, crashed.after(loss, Random(number)))
                async with running(cluster.config(1)), paxoskv.connect(node.endpoint, timeout_s=PATIENCE_S) as kv:
                    found = {entry.key.decode(): entry.value.decode() async for entry in kv.scan()}
                assert not list(ledger.contradictions(found)), (number, loss)
                assert not calls_damaged(caplog.text), (number, loss)
            if crashed.after(Loss.LOST, Random(number)).get(NEWEST, b"").startswith(Checksum.XXH64.value):
                break
    finally:
        await cluster.close()
    assert (node.directory / NEWEST).read_bytes().startswith(Checksum.XXH64.value)
    assert before[NEWEST].startswith(Checksum.BLAKE2B.value)

"""`recover` and `inspect` read the witness, and say what a journal has lost (P86)."""

import asyncio
import shutil

import pytest

from paxoskv import testing
from paxoskv.backup.restore import found_node
from paxoskv.node.config import NodeConfig
from paxoskv.paxos.ballot import NOOP
from paxoskv.storage.journal import Journal
from paxoskv.storage.startup_checks import JOURNAL_NAME, MARK_NAME, WAL_NAME
from paxoskv.storage.witness import WITNESS_NAME, LastCommit, encode_witness, read_witness
from tests.backup.making import FIRST_REVISION, machine_of, sent, write
from tests.storage.journals import vote


@pytest.fixture(scope="module")
def killed(tmp_path_factory):
    """The directory of a single node that was killed after five puts, each in a commit of its own."""
    directory = tmp_path_factory.mktemp("killed") / "node1"
    with testing.node(settings={"election_timeout_s": 60}) as node, node.client(timeout_s=60) as kv:
        for number in range(1, 6):
            kv.put(f"{number}", f"value {number}")
        shutil.copytree(node._aio._directory / "node1", directory)
    return directory


@pytest.fixture
def directory(killed, tmp_path):
    return shutil.copytree(killed, tmp_path / "node1")


def damage_last_put(directory):
    log = (directory / WAL_NAME).read_bytes().replace(b"value 5", b"value 7")
    for name in (WAL_NAME, MARK_NAME):  # Outside a copy, they are one file.
        (directory / name).write_bytes(log)


def recover(call, directory):
    found = call("recover", str(directory), str(directory.with_name("backup")), "-o", "json")
    return found.code, found.document["keys"], found.document["missing"]


def test_both_commands_report_a_damaged_last_commit(call, directory):
    damage_last_put(directory)
    last = read_witness(directory)
    loss = f"has lost its last commit (it ends at number {last.seq - 1}, but journal.seq has {last.seq})"
    found = call("inspect", str(directory))
    assert found.code == 5, found
    assert f"damaged: {directory / JOURNAL_NAME} {loss}" in found.out.decode()
    slot = last.gapless_slot
    missing = f"slots {slot} to {slot}, since the vote in slot {slot} is gone, and the journal {loss}"
    assert recover(call, directory) == (5, 4, missing)


def test_recover_reports_a_lost_commit_that_added_no_slot(call, directory):
    last = read_witness(directory)
    (directory / WITNESS_NAME).write_bytes(
        encode_witness(LastCommit(last.incarnation, last.seq + 1, last.gapless_slot))
    )
    code, keys, missing = recover(call, directory)
    assert (code, keys) == (5, 5)
    assert missing.startswith("perhaps the latest slots, since the journal has lost its last commit")


def test_recover_ignores_the_witness_of_another_journal(call, directory):
    (directory / WITNESS_NAME).write_bytes(encode_witness(LastCommit("f" * 32, seq=1000, gapless_slot=1000)))
    assert recover(call, directory) == (0, 5, None)


def test_recover_does_not_take_a_checkpoint_without_its_journal_for_everything(call, tmp_path):
    directory = tmp_path / "node1"
    config = NodeConfig(node=1, directory=directory, cluster={1: "127.0.0.1:7399"}, cluster_token="new")
    machine = machine_of(1)
    backup = write(tmp_path / "old", sent(machine))
    asyncio.run(found_node(backup, directory, config.cluster_id, 1, config.kv_limits, FIRST_REVISION))

    async def vote_once():
        journal = await Journal.open(directory, config.cluster_id, 1)
        await journal.write([vote(machine.applied_slot + 1, NOOP)])
        await journal.close()

    asyncio.run(vote_once())
    (directory / JOURNAL_NAME).unlink()
    code, keys, missing = recover(call, directory)
    assert (code, keys) == (5, machine.keys)
    assert "the journal has lost its last" in missing

"""Every operation keeps all that a user can see of a lived-in store, except what the manual's table says it drops."""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import shutil
import tarfile
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, get_args
from unittest.mock import patch

import pytest

import paxoskv
from paxoskv.backup.restore import found_node
from paxoskv.cli.app import run
from paxoskv.kv import command_schema, commands, permissions, validation
from paxoskv.kv.limits import Settable
from paxoskv.kv.operations import LARGE_STORE, SET_QUOTA
from paxoskv.kv.state_machine import Machine
from paxoskv.launcher.nodes import try_status
from paxoskv.launcher.process import THIS, Build, NodeProcess
from paxoskv.node.config import NodeConfig
from paxoskv.storage.checkpoints import NEWEST, OLDER
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.shim.library import Shim
from scripts.upgrade import PREVIOUS_RELEASE
from tests.backup.making import FIRST_REVISION, verified_backup
from tests.nodes import config_in, failure_of, running
from tests.populated_store import program
from tests.populated_store.filling import FOLDERS, ROOT, Replies, add_users, fill, live_in, say, trim_journal
from tests.populated_store.program import PASSWORD, PATIENCE_S, connect
from tests.populated_store.seeing import LEASES, MEMBERS, REPLIES, go_on, see
from tests.released.contents import recovered
from tests.released.history import earlier_release
from tests.support import LOOPBACK, PortLease, eventually

pytestmark = pytest.mark.usefixtures("quick_logins")

RESTORE, IMPORT = 1, 2
"""Columns of the table."""


def table() -> list[list[str]]:
    section = (ROOT / "docs/backup.md").read_text().split("## What is kept")[1].split("\n## ")[0]
    rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("|")]
    return rows[2:]


def dropped_by(column: int) -> set[str]:
    return {row[0] for row in table() if row[column] == "no"}


@dataclass
class LivedIn:
    """A stopped node. seen: what a user saw last. log: all commands that it has applied."""

    config: NodeConfig
    replies: Replies
    seen: dict[str, Any]
    log: list[command_schema.Command]

    async def with_members_of(self, endpoint: str) -> LivedIn:
        """Return what to expect after a test has changed the members."""
        return replace(self, seen=self.seen | {MEMBERS: (await see(endpoint, []))[MEMBERS]})

    async def check(self, endpoint: str, dropped: Collection[str] = ()) -> None:
        """Compare a store with this one, and go on using it."""
        seen = await see(endpoint, self.replies)
        for row, before in self.seen.items():
            if row in dropped:
                assert seen[row] != before, row
            else:
                assert seen[row] == before, row
        await go_on(endpoint, dropped)


@pytest.fixture(scope="module")
def module_ports() -> Iterator[PortLease]:
    ports = PortLease()
    yield ports
    ports.release()


@pytest.fixture(scope="module")
def lived(tmp_path_factory, module_ports, quick_logins) -> LivedIn:
    config = replace(config_in(tmp_path_factory.mktemp("lived"), module_ports), ballast_bytes=0)

    async def build() -> LivedIn:
        async with live_in(config, f"{LOOPBACK}:{module_ports.take(1)[0]}") as replies:
            seen = await see(config.listen_client, replies)
        log = [command for call in apply.call_args_list for command in validation.read(*call.args[1:3]).commands]
        return LivedIn(config, replies, seen, log)

    with patch.object(Machine, "apply", autospec=True, side_effect=Machine.apply) as apply:
        return asyncio.run(build())


@pytest.fixture
def config(lived, tmp_path) -> NodeConfig:
    """The node, with a copy of its directory."""
    return replace(lived.config, directory=shutil.copytree(lived.config.directory, tmp_path / "copy"))


@pytest.fixture
def fresh(tmp_path, ports) -> NodeConfig:
    """The only node of another cluster."""
    return replace(config_in(tmp_path, ports), ballast_bytes=0, cluster_token="another")


# The fixture leaves nothing out


def with_steps(command: command_schema.Command) -> Iterator[command_schema.Command]:
    yield command
    if isinstance(command, command_schema.Txn):
        for step in command.then + command.otherwise:
            yield from with_steps(step)


def test_the_log_has_every_kind_of_command(lived):
    kinds = {step.op for command in lived.log for step in with_steps(command)}
    kinds |= {commands.ON_BEHALF for command in lived.log if command.user}
    assert command_schema.KINDS.keys() - kinds == {commands.EXTEND, commands.FINISH_RESTORE}, (
        "only a cluster with a member of the first release logs the one, and only a restored cluster the other"
    )
    assert {
        one.action[0] for one in lived.log if isinstance(one, command_schema.AuthCommand)
    } == permissions._ACTIONS.keys()
    assert {one.limit for one in lived.log if isinstance(one, command_schema.SetLimit)} == set(get_args(Settable))


def unused_fields(used: Any, new: Any) -> Iterator[str]:
    """Yield the fields, also of the parts, that are as in a new machine."""
    slots = [name for kind in type(used).__mro__ for name in getattr(kind, "__slots__", ())]
    for name in (*slots, *getattr(used, "_fields", ()), *getattr(used, "__dict__", ())):
        if name in NOT_STORED.get(type(used).__name__, "").split():
            continue
        ours, theirs = getattr(used, name), getattr(new, name)
        if ours == theirs:
            yield f"{type(used).__name__}.{name}"
        elif type(ours) is type(theirs) and type(ours).__module__.startswith("paxoskv."):
            yield from unused_fields(ours, theirs)


NOT_STORED = {
    "Machine": "_limits is_short_of_memory quota_bytes safe_quota_bytes unsaved_operations",
    "Store": "_leased_order _taken _walk on_detached pulse",
    "History": "_closed_bytes _closed_events _closed_memory_bytes _index _large _limits _segment_bytes_max"
    " _segment_events_max _tail dropped_bytes holds",
    "FreeItems": "_noted _setbacks on_change",
    "SortedKeys": "_borders _sums",
    "Leases": "_walk",
    "Sessions": "_known _limits _values",
    "Permissions": "_covered _covered_count _ended _owned _owned_count _ruled",
}
"""Settings, indexes, caches and work in progress, by class. No checkpoint has them."""

UNUSED = {
    "Machine.founding",  # only `restore` changes it, and `check_restored` takes that through a checkpoint
    "Machine.pending_raise",  # only `restore` sets it, and `check_restored` starts from such a checkpoint
    "Store.cutoff",  # it lasts for a few slots, and stays in `History.cutoffs`
    "Leases.paused_until_ms",  # it needs 50,000 leases that are due in one election
}


async def test_the_state_uses_every_field(config):
    assert set(unused_fields(await recovered(config), Machine(config.kv_limits))) == UNUSED


def test_the_program_uses_every_recipe():
    kinds = [kind for kind in (getattr(paxoskv, name) for name in paxoskv.__all__) if inspect.isclass(kind)]
    recipes = [kind for kind in kinds if ".recipes." in kind.__module__ and "kv" in inspect.signature(kind).parameters]
    assert paxoskv.Lock in recipes
    assert [kind for kind in recipes if f"paxoskv.{kind.__name__}(" not in inspect.getsource(program)] == []


def test_the_table_has_a_row_for_all_that_is_seen(lived):
    assert {row[0] for row in table()} == {row for row, seen in lived.seen.items() if seen}
    assert lived.seen[REPLIES] == lived.replies


# Operations that keep everything


async def test_restart(lived, config):
    async with running(config):
        await lived.check(config.listen_client)


async def test_checkpoint(lived, config):
    async with running(config):
        await trim_journal(config.listen_client)
    async with running(config):
        await lived.check(config.listen_client)


@asynccontextmanager
async def new_member(config: NodeConfig, directory: Path, ports: PortLease) -> AsyncIterator[tuple[int, str]]:
    """Let a learner join, and yield its number and its endpoint once it has the state."""
    endpoint, address = (f"{LOOPBACK}:{port}" for port in ports.take(2))
    await trim_journal(config.listen_client)
    added = json.loads(await say(config.listen_client, "member", "add", address, "--learner", "-o", "json"))
    flags = f"--join {config.cluster[1]} --listen-peer {address} --listen-client {endpoint}"
    process = NodeProcess(["--dir", str(directory), *flags.split()], directory.with_suffix(".log"))

    async def has_state() -> bool:
        assert process.runs, process.last_words()
        status = await try_status(endpoint, PATIENCE_S) or {}
        return bool(status.get("healthy") and status["applied_slot"]) and (directory / NEWEST).exists()

    try:
        await eventually(has_state, PATIENCE_S)
        yield added["node"], endpoint
    finally:
        await process.kill()


async def test_transfer_to_a_new_member(lived, config, tmp_path, ports):
    async with running(config), new_member(config, tmp_path / "new", ports) as (node, endpoint):
        await say(config.listen_client, "member", "promote", node)
        lived = await lived.with_members_of(config.listen_client)
        await say(config.listen_client, "transfer", node)
        await lived.check(endpoint)


async def test_repair_with_the_checkpoint_of_another_member(lived, config, tmp_path, ports):
    async with running(config), new_member(config, tmp_path / "new", ports) as (node, _):
        await say(config.listen_client, "member", "remove", node)
        lived = await lived.with_members_of(config.listen_client)
    for name in (NEWEST, OLDER):
        os.truncate(config.directory / name, 1_000)
    assert "checkpoint" in str(await failure_of(config))
    shutil.copy(tmp_path / "new" / NEWEST, config.directory)
    async with running(config):
        await lived.check(config.listen_client)


async def test_inspect(lived, config):
    report = json.loads(await say("", "inspect", config.directory, "-o", "json"))
    async with running(config):
        async with connect(config.listen_client) as kv:
            expected = {name: (await kv.status())[name] for name in ("revision", "keys", "leases")} | {"sound": True}
        assert {name: report[name] for name in expected} == expected
        await lived.check(config.listen_client)


async def test_sysdump(lived, config, tmp_path):
    async with running(config):
        await say(config.listen_client, "sysdump", tmp_path / "dump.tgz")
        await lived.check(config.listen_client)
    with tarfile.open(tmp_path / "dump.tgz") as archive:
        parts = {part.name: archive.extractfile(part).read().decode() for part in archive}
    assert json.loads(parts["dump/status.json"])["nodes"][0]["leases"] == len(lived.seen[LEASES])
    assert [private for private in (*FOLDERS, PASSWORD, "out of paper") if private in str(parts)] == []


@pytest.mark.long
@pytest.mark.cluster
async def test_rolling_upgrade_and_a_rollback(tmp_path, ports):
    """The short form is in tests/released/test_data.py, which opens what the previous release has left."""
    previous = earlier_release(PREVIOUS_RELEASE, package := tmp_path / "released")
    cluster = await Cluster.found(tmp_path, 3, Shim(tmp_path, "no disk faults are needed"), 0, build=previous)
    endpoints = dict(zip(cluster.nodes, cluster.endpoints, strict=True))
    spare = f"{LOOPBACK}:{ports.take(1)[0]}"

    async def roll(build: Build, replies: Replies) -> None:
        before = await see(endpoints[1], replies)
        for node, endpoint in endpoints.items():
            await cluster.terminate(node)
            cluster.member(node).build = build
            await cluster.start(node)
            assert await cluster.wait_until_caught_up(node, PATIENCE_S)
            await say(endpoint, "transfer", node)
            assert await see(endpoint, replies) == before

    try:
        for node in cluster.nodes:
            await cluster.start(node)
        for node in cluster.nodes:
            assert await cluster.wait_until_caught_up(node, PATIENCE_S)
        await add_users(endpoints[1])
        await roll(THIS, await fill(endpoints[1], FOLDERS[0], spare, package))
        await go_on(endpoints[1], folders=FOLDERS[:1])
        await roll(previous, await fill(endpoints[1], FOLDERS[1], spare))
        await go_on(endpoints[1], folders=FOLDERS[1:])
    finally:
        await cluster.close()


# Operations that make another cluster


async def check_restored(lived: LivedIn, file: Path, fresh: NodeConfig) -> None:
    assert json.loads(await say("", "inspect", file, "-o", "json"))["leases"] == len(lived.seen[LEASES])
    flags = f"--node 1 --cluster 1={fresh.cluster[1]} --cluster-token {fresh.cluster_token}"
    await say("", "restore", file, "--dir", fresh.directory, *flags.split())
    async with running(replace(fresh, bootstrap=False)):
        await trim_journal(fresh.listen_client)
    async with running(replace(fresh, bootstrap=False)):
        await lived.check(fresh.listen_client, dropped_by(RESTORE))


async def test_backup_and_restore(lived, config, fresh, tmp_path):
    async with running(config):
        await say(config.listen_client, "backup", tmp_path / "backup")
    await check_restored(lived, tmp_path / "backup", fresh)


async def test_recover_and_restore(lived, config, fresh, tmp_path):
    await say("", "recover", config.directory, tmp_path / "backup")
    await check_restored(lived, tmp_path / "backup", fresh)


@pytest.mark.parametrize("words", ["inspect -", "inspect DIR", "recover DIR -"])
def test_a_command_without_a_temporary_directory_names_the_variable(config, tmp_path, capfd, words):
    arguments = [str(config.directory) if word == "DIR" else word for word in words.split()]
    with patch("tempfile.tempdir", str(tmp_path / "absent")):
        assert run(arguments) == 2
    assert "Set TMPDIR to a writable directory" in " ".join(capfd.readouterr().err.split())


async def test_the_new_configuration_overrides_a_limit_and_members_with_other_limits_differ(config, fresh, tmp_path):
    await say("", "recover", config.directory, tmp_path / "backup")
    backup = verified_backup(tmp_path / "backup")

    async def restore(**settings: int) -> Machine:
        node = replace(fresh, directory=Path(mkdtemp(dir=tmp_path)), **settings)
        await found_node(backup, node.directory, node.cluster_id, 1, node.kv_limits, FIRST_REVISION)
        return await recovered(node)

    assert (await restore(leases_max=99)).caps == (99, backup.facts.sessions_max, True)
    assert (await restore(sessions_max=99)).caps == (backup.facts.leases_max, 99, True)
    whole = await restore()
    assert whole.features >= {LARGE_STORE, SET_QUOTA}
    assert not whole.founding.contradicts((await restore()).founding)
    backup.facts = replace(backup.facts, leases_max=0, sessions_max=0, quota_bytes=0)  # as 0.4.0 reads the file
    assert whole.founding.contradicts((await restore()).founding)
    assert whole.founding.is_first


async def test_export_and_import(lived, config, fresh, tmp_path):
    async with running(config):
        await say(config.listen_client, "export", "--file", tmp_path / "export")
    async with running(fresh):
        await add_users(fresh.listen_client)
        await say(fresh.listen_client, "import", tmp_path / "export", "--keep-ttl", "--skip-leased")
        await lived.check(fresh.listen_client, dropped_by(IMPORT))

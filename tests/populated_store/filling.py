"""Fills a store with everything that it can hold, through a node's client port.

This file and `program` also run with the package of the previous release.
"""

from __future__ import annotations

import asyncio
import io
import json
import os
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, redirect_stdout
from pathlib import Path
from typing import Any
from unittest.mock import patch

import paxoskv
from paxoskv import ops
from paxoskv.cli.app import run
from paxoskv.kv import commands, operations, permissions
from paxoskv.kv.snapshots.snapshot import EVENTS_MAX
from paxoskv.kv.state_machine import MARK_SLOTS
from paxoskv.net import protocol
from paxoskv.node.config import NodeConfig
from paxoskv.node.state import checkpoint_schedule, checkpointer
from tests.cluster.wire import PlainClient, plain_client
from tests.nodes import running
from tests.populated_store import program
from tests.populated_store.program import HOUR_S, PASSWORD, PATIENCE_S, connect
from tests.released.contents import retry

ROOT = Path(__file__).parents[2]
PACKAGE = Path(paxoskv.__file__).parents[1]

FOLDERS = ("in-checkpoint/", "in-journal/")
"""`live_in` does everything twice, so that a start has to load it once and to replay it once."""

Replies = list[list[Any]]
"""Writes in hex, each with the reply that the store keeps for a retry."""

ROUTINE = """
role allow team {folder} --prefix
role allow {folder}readers {folder}config --access read
role allow-backup {folder}readers
role allow guests lobby
user grant ann team
user add {folder}machine --no-password
user grant {folder}machine {folder}readers
user add guest --no-password
user grant guest guests
user revoke guest guests
user delete guest
role delete guests
limit set leases_max {number}
limit set sessions_max {number}0
limit set quota_bytes {number}0kB
member add {spare} --learner
user enforce on
"""
"""What an operator does."""


async def run_python(module: str, arguments: list[str], environment: dict[str, str]) -> str:
    """Run a module that has to succeed, and return its output."""
    command = [sys.executable, "-P", "-m", module, *arguments]
    done = await asyncio.to_thread(
        subprocess.run, command, env=os.environ | environment, timeout=2 * PATIENCE_S, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


async def say(endpoints: str, *words: object, user: str = "root") -> str:
    """Run a command that has to succeed, and return its output."""
    environment = {"PAXOSKV_ENDPOINTS": endpoints, "PAXOSKV_NEW_PASSWORD": PASSWORD}
    if user:
        environment |= {"PAXOSKV_USER": user, "PAXOSKV_PASSWORD": PASSWORD}
    patience = ["--timeout", str(PATIENCE_S)] if endpoints else []
    arguments = [*patience, *map(str, words)]
    if words[0] in ("backup", "recover", "restore"):  # they handle signals, which only a main thread can do
        return await run_python("paxoskv", arguments, environment)
    output = io.TextIOWrapper(io.BytesIO(), encoding="utf-8")
    with patch.dict(os.environ, environment), redirect_stdout(output):
        code = await asyncio.to_thread(run, arguments)
    output.seek(0)
    assert code == 0, f"{words} has exit code {code}: {output.read()}"
    return output.read()


@asynccontextmanager
async def logged_in(endpoint: str) -> AsyncIterator[PlainClient]:
    """The administrator's connection, for encoded commands."""
    async with plain_client(int(endpoint.rpartition(":")[2])) as client:
        await client.done(protocol.LOGIN, "root", PASSWORD)
        yield client


async def add_users(endpoint: str) -> None:
    for line in ("user add root", "user grant root admin", "user add ann"):
        await say(endpoint, *line.split(), user="")


async def operate(endpoint: str, folder: str, spare: str) -> None:
    """Set all that an operator can set. A learner at the address `spare` comes and goes."""
    for line in ROUTINE.format(folder=folder, spare=spare, number=7_000 + len(folder)).strip().splitlines():
        await say(endpoint, *line.split())
    members = json.loads(await say(endpoint, "member", "list", "-o", "json"))["members"]
    await say(endpoint, "member", "remove", max(member["node"] for member in members))


async def write_keys(kv: paxoskv.Store) -> None:
    """Every kind of write, on plain keys and on those of a lease."""
    for number in range(60):
        await kv.put(f"numbers/{number:02}", b"%d" % number * (number % 7))
    for number in range(0, 60, 4):
        await kv.delete(f"numbers/{number:02}", previous=number % 8 == 0)
    for name in ("hits", "hits", "misses"):
        await kv.incr(f"count/{name}", 3)
        await kv.append("log", f"{name};")
    await kv.put("config", "1", if_absent=True)
    await kv.put("config", "2", if_absent=True)
    await kv.put("config", "3", if_present=True, previous=True)
    for expected in ("3", "never"):
        await kv.cas("config", "4", expect=expected)
    await kv.cas("fresh", b"\x00\xff", absent=True)
    await kv.put_many({f"many/{number}": "x" for number in range(10)})
    await kv.delete_range("many/", limit=4, previous=True)
    held, revoked = await kv.grant(3_600), await kv.grant(7_200)
    for number in range(5):
        await kv.put(f"held/{number}", "by a lease", lease=held.lease)
    await kv.put("held/0", "still", keep_lease=True)
    await kv.put("gone", "soon", lease=revoked.lease)
    await kv.keep_alive(held.lease)
    await kv.revoke(revoked.lease)
    inner = ops.txn(compare=[ops.present("config")], then=[ops.delete_range("many/")], otherwise=[])
    for missing in ("absent", "config"):
        await kv.txn(
            compare=[ops.absent(missing), ops.value("config", "=", "4"), ops.version("config", ">", 1)],
            then=[ops.put("txn", "then"), ops.incr("count/txn"), inner, ops.get("log"), ops.range("count/")],
            otherwise=[ops.append("txn", ", otherwise"), ops.delete("fresh")],
        )
    await kv.put("Zürich 東京", "two\nlines")


async def write_time_limits(kv: paxoskv.Store) -> None:
    """Keys with a TTL, and leases with a chosen number or without an owner."""
    await kv.put("ttl", "for a day", ttl_s=24 * HOUR_S)
    await kv.incr("count/ttl", ttl_s=3 * HOUR_S)
    await kv.put_many({"touched": "", "kept": ""}, ttl_s=HOUR_S)
    await kv.touch("touched", 2 * HOUR_S)
    revision = (await kv.touch("kept", None)).revision
    for name, lease, is_shared in (("etcd", 2**63 + revision, True), ("chosen", revision, False)):
        await kv.put(name, "by a lease", lease=(await kv.grant(HOUR_S, id=lease, shared=is_shared)).lease)
    await kv.grant(4 * HOUR_S)


async def let_many_expire(kv: paxoskv.Store) -> None:
    """Let more keys expire at once than one slot removes. Only then does the state record a cutoff."""
    await kv.put_all({f"x{number}": "" for number in range(1_100)}, ttl_s=1.0)
    time.sleep(1.2)  # noqa: ASYNC251 - a node on this loop must not remove the first ones earlier
    while await kv.count("x"):
        await kv.incr("count/looks")


async def leave_session(client: PlainClient, folder: str) -> Replies:
    """Write in a session that is never closed. That includes what only etcd's API and `import --from-etcd` send."""
    await client.done(protocol.WRITE, commands.first_revision())
    session, key = await client.open_session(), f"{folder}once".encode()
    sorted_range = (operations.RANGE_WITH, key, key + b"~", 0, 0, operations.BY_VALUE, 0, 0, 0, 0)
    writes = [
        commands.raise_revision(session, 1, 0, 10_000),
        commands.put(session, 2, 0, key, b"large" * 1_000),
        commands.cas(session, 3, 0, key, b"2", commands.EXPECT_VALUE, b"never"),
        commands.write(session, 4, 0, operations.txn([], [sorted_range, operations.incr(key + b"/count", 1)])),
        commands.delete(session, 5, 0, key + b"/absent"),
        commands.govern(session, 6, 0, (permissions.ADD_USER, f"{folder}etcd", b"", b"")),
        commands.govern(session, 7, 0, (permissions.ADD_ROLE, f"{folder}empty")),
    ]
    return [[write.hex(), await retry(client, write)] for write in writes]


async def fill(endpoint: str, folder: str, spare: str, package: Path = PACKAGE) -> Replies:
    """Do everything once, after `add_users`. package: the directory of the paxoskv whose recipes are used."""
    await operate(endpoint, folder, spare)
    async with connect(endpoint) as root, connect(endpoint, "ann") as kv, logged_in(endpoint) as client:
        replies = await leave_session(client, folder)
        await write_keys(kv.scoped(folder))
        await root.compact((await root.put(b"\x00\xff", b"\xff\x00")).revision - 40)
        await write_time_limits(kv.scoped(folder))
        await let_many_expire(kv.scoped(folder))
    await run_python(program.__name__, [endpoint, folder], {"PYTHONPATH": f"{package}{os.pathsep}{ROOT}"})
    return replies


async def outgrow_history(endpoint: str) -> None:
    """Delete more keys than a checkpoint keeps changes, so that it only records where keys were deleted."""
    async with connect(endpoint) as kv:
        await kv.put_all({f"~{number:x}": "" for number in range(EVENTS_MAX + 1)})
        await kv.delete_range("~")
        await write_keys(kv.scoped("afterward/"))


async def trim_journal(endpoint: str) -> None:
    """Make a node of this process write checkpoints, until only they have what was written so far. No key changes."""
    with patch.object(checkpoint_schedule, "GROWTH_BYTES_MIN", 1_000), patch.object(checkpointer, "CHECK_S", 0.01):
        async with connect(endpoint) as kv, asyncio.timeout(PATIENCE_S):
            slot = max(MARK_SLOTS, (await kv.status())["applied_slot"])
            while (await kv.status())["compacted_slot"] < slot:
                await kv.cas("absent", b"x" * 1_000, expect="never")
                await asyncio.sleep(0.005)


@asynccontextmanager
async def live_in(config: NodeConfig, spare: str) -> AsyncIterator[Replies]:
    """Fill a cluster of one, which runs until the block ends. spare: an address at which nothing listens."""
    endpoint = config.listen_client
    async with running(config):
        await add_users(endpoint)
        await say(endpoint, "user", "password", "ann", "--keep-old")
        replies = await fill(endpoint, FOLDERS[0], spare)
        await outgrow_history(endpoint)
        await trim_journal(endpoint)
    async with running(config):
        yield replies + await fill(endpoint, FOLDERS[1], spare)

"""Reads all that a user can see of a lived-in store, and goes on using it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection
from typing import Any, get_args

import pytest

import paxoskv
from paxoskv.kv.limits import Settable
from tests.populated_store import program
from tests.populated_store.filling import FOLDERS, Replies, logged_in, say
from tests.populated_store.program import HOUR_S, PATIENCE_S, connect
from tests.released.contents import retry

# The rows of the table in docs/backup.md.
KEYS = "Keys, values and TTLs"
VERSIONS = "Revisions and versions of keys, and the counts of rate limiters"
LEASES = "Leases and their keys, such as locks"
USERS = "Users and roles"
LIMITS = "The limits of `limit set`"
HOLDERS = "The host and process of each lock's holder"
HISTORY = "The history"
REPLIES = "The stored replies that let a client retry a write"
MEMBERS = "Members"


async def see(endpoint: str, replies: Replies) -> dict[str, Any]:
    """Return what the store shows, by the rows of the table. Remaining times are in whole hours."""

    async def ask(*words: str) -> Any:
        return json.loads(await say(endpoint, *words, "-o", "json"))

    async with logged_in(endpoint) as client:  # first, so that the keys would show a write that ran twice
        seen: dict[str, Any] = {REPLIES: [[write, await retry(client, bytes.fromhex(write))] for write, _ in replies]}
    async with connect(endpoint) as kv:
        seen |= await _see_keys(kv)
        seen[HISTORY] = await _see_history(kv)
    limits = (await ask("limit", "list"))["limits"]
    lines = (await ask("locks"))["locks"]
    for line in lines:
        for holder in line["holders"]:
            del holder["since_s"]  # each answer estimates it anew
    return seen | {
        USERS: [await ask("user", "list"), await ask("role", "list")],
        LIMITS: {one["name"]: one["limit"] for one in limits if one["name"] in get_args(Settable)},
        HOLDERS: lines,
        MEMBERS: {one["node"]: one["address"] for one in (await ask("member", "list"))["members"]},
    }


async def _see_keys(kv: paxoskv.Client) -> dict[str, Any]:
    entries = [entry async for entry in kv.scan()]
    leases = {one.lease: [one.ttl_s, round(one.remaining_s / HOUR_S)] async for one in kv.leases()}
    keys = {}
    for entry in entries:
        if entry.lease in leases:
            leases[entry.lease].append(entry)
        else:
            keys[entry.key] = entry.value, round(await kv.ttl(entry.key) / HOUR_S) if entry.lease else None
    versions = {entry.key: (entry.created, entry.modified, entry.version) for entry in entries if entry.key in keys}
    return {KEYS: keys, VERSIONS: versions, LEASES: leases}


async def _see_history(kv: paxoskv.Client) -> list[Any]:
    """Return the keys at the oldest revision, and every change since."""
    status = await kv.status()
    oldest, newest = status["compacted_revision"], status["revision"]
    history: list[Any] = [entry async for entry in kv.scan(revision=oldest or 1)]
    if oldest < newest:
        async with asyncio.timeout(PATIENCE_S), kv.watch("", revision=oldest + 1, previous=True) as watch:
            async for event in watch:
                history.append(event)
                if event.revision == newest and event.is_last:
                    break
    return history


async def go_on(endpoint: str, dropped: Collection[str] = (), folders: Collection[str] = FOLDERS) -> None:
    """Finish the work of the dead programs, as their user. dropped: the rows that the store has lost on purpose."""
    async with connect(endpoint) as root:
        leases = [lease async for lease in root.leases()]
    async with connect(endpoint, "ann") as kv, asyncio.timeout(2 * PATIENCE_S):
        if USERS not in dropped:
            with pytest.raises(paxoskv.PermissionDenied):
                await kv.put("elsewhere", "")
        for folder in folders:
            if LEASES not in dropped:
                await program.take_over(kv.scoped(folder), leases)
            with program.clock_at(hour=2):
                await program.finish_work(kv.scoped(folder), has_versions=VERSIONS not in dropped)

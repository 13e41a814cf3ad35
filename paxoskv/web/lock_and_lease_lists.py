"""Lists leases, jobs, queues, and the holders and waiters of locks, elections and semaphores, for the web page."""

from __future__ import annotations

from typing import Any

from msgspec.structs import asdict

from paxoskv.internal.letter_case import folded
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.command_schema import Origin
from paxoskv.kv.key_records import VALUE
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.queues.records import Origin as ItemOrigin, decode
from paxoskv.kv.recipe_keys.job_runs import LAST, JobRun
from paxoskv.kv.recipe_keys.lock_holders import VALUE_BYTES, HolderOrWaiter
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, QueueLayout, end_of
from paxoskv.kv.recipe_keys.queue_reports import QueueReport
from paxoskv.kv.state.leases import LeaseView
from paxoskv.node.reads import job_lookup as stored_jobs, queue_lookup
from paxoskv.node.reads.lock_holder_lookup import HolderLookup
from paxoskv.web.entry_encoding import identity, name, readable, to_id, unrounded
from paxoskv.web.key_edits import may_change
from paxoskv.web.local_reads import State, Work
from paxoskv.web.logins import LEASE_MS as LOGIN_LEASE_MS

LOCKS = 50
LEASES = 100
FIRST_KEYS = 3
_CHUNK = 500
SHOWN_MAX = 10
"""At most this many holders and this many waiters per line, and schedules per job, are shown."""


def leases(after: int) -> Work:
    """Return the work that lists the leases with numbers above `after`, except those of logins."""

    def work(state: State) -> Steps[dict[str, Any]]:
        view, owners = state.view, state.node.state.rights.owners
        logins = yield from _logins(state)
        found: list[LeaseView] = []
        last, more = after, True
        while more and len(found) <= LEASES:
            page, more = view.leases(last, LEASES + 1)
            found += [one for one in page if one.lease not in logins]
            last = page[-1].lease if page else last
            yield
        total, described = max(state.node.state.leases - len(logins), 0), []
        for one in found[:LEASES]:
            described.append(
                {
                    "lease": unrounded(one.lease),
                    "ttl_ms": one.ttl_ms,
                    "left_ms": one.remaining_ms,
                    "keys": one.keys,
                    "first": [{"key": name(key), **identity(key)} for key in view.some_leased(one.lease, FIRST_KEYS)],
                    "origin": _origin(view.origin(one.lease)),
                    "user": owners.get((Permissions.LEASE, one.lease)),
                }
            )
            yield
        following = unrounded(found[LEASES - 1].lease) if len(found) > LEASES else None
        return {"leases": described, "next": following, "total": total, "mark": None}

    return work


def _logins(state: State) -> Steps[set[int]]:
    """Return the leases that stand for logins on the page."""
    found, last, more = set[int](), 0, bool(state.node.state.rights.users)
    while more:
        page, more = state.view.leases(last, _CHUNK)
        found.update(one.lease for one in page if one.ttl_ms == LOGIN_LEASE_MS and not one.keys)
        last = page[-1].lease if page else last
        yield
    return found


def locks(prefix: bytes, after: bytes, text: str) -> Work:
    """Return the work that lists the lines with a prefix, and their parties, starting at `after`.

    text: a case-insensitive filter on the names.
    """

    def work(state: State) -> Steps[dict[str, Any]]:
        lines, following = yield from HolderLookup(state.listing).page(prefix, after, LOCKS, folded(text.encode()))
        described = []
        for line in lines:
            holders = [_party(state, party) for party in line.parties[:SHOWN_MAX] if party.is_holder]
            waiters = [party for party in line.parties if not party.is_holder][:SHOWN_MAX]
            if line.kind == "queue":
                for holder, party in zip(holders, line.parties, strict=False):
                    holder["item"] = _claimed_item(state, QueueLayout(line.name + DIRECTORY), party.key)
            counts = {"holding": line.holding, "waiting": line.waiting}
            described.append({"name": name(line.name), "kind": line.kind, **identity(line.name), **counts})
            described[-1] |= {"holders": holders, "waiters": [_party(state, party) for party in waiters]}
            yield
        return {"locks": described, "next": following and to_id(following), "mark": None}

    return work


def jobs(prefix: bytes, after: bytes, text: str) -> Work:
    """Return the work that lists jobs in the same way."""

    def work(state: State) -> Steps[dict[str, Any]]:
        names, following = yield from stored_jobs.names(state.view, prefix, after, folded(text.encode()))
        described = []
        for job in names:
            may = may_change(state.node, state.view.caller, job + LAST)
            for report in stored_jobs.read(state.view, job).reports(state.now_s)[:SHOWN_MAX]:
                fields = {
                    field: _run(one) if isinstance(one, JobRun) else one for field, one in report._asdict().items()
                }
                described.append({"name": name(job), **identity(job), **fields, "may_change": may})
            yield
        return {"jobs": described, "next": following and to_id(following), "mark": None}

    return work


def queues(prefix: bytes, after: bytes, text: str, only_trouble: bool) -> Work:
    """Return the work that lists queues in the same way, or only those that are in trouble."""

    def work(state: State) -> Steps[dict[str, Any]]:
        wanted = folded(text.encode())
        reports, following = yield from queue_lookup.page(state.view, prefix, after, wanted, only_trouble)
        described = []
        for report in reports:
            described.append(described_queue(report))
            yield
        return {"queues": described, "next": following and to_id(following), "mark": None}

    return work


def described_queue(report: QueueReport) -> dict[str, Any]:
    """Return the QUEUE that `page` describes."""
    return {**asdict(report), "name": name(report.name), **identity(report.name), "troubles": report.troubles}


def _run(run: JobRun) -> dict[str, Any]:
    times = {"started_s": run.started_s, "duration_s": run.duration_s}
    return {"host": name(run.host.encode()), "pid": run.pid, "error": run.error, **times}


def _party(state: State, party: HolderOrWaiter) -> dict[str, Any]:
    return {
        "key": name(party.key),
        **identity(party.key),
        "value": readable(party.value, VALUE_BYTES),
        "origin": _origin(party.origin),
        "since_s": party.since_s,
        "came_s": party.came_s,
        "lease": unrounded(party.lease),
        "left_ms": party.left_ms,
        "modified": party.modified,
        "may_change": may_change(state.node, state.view.caller, party.key),
    }


def _claimed_item(state: State, keys: QueueLayout, claim: bytes) -> dict[str, Any] | None:
    """Describe the item of a claim, as far as the visitor may read it."""
    if (number := keys.number_of(claim)) is None:
        return None
    may_read = state.view.may_read(keys.base, end_of(keys.base))
    item, origin = (state.listing.record(key(number)) if may_read else None for key in (keys.item, keys.origin))
    made_for = origin and decode(bytes(origin[VALUE]), ItemOrigin)
    return {
        "number": str(number),
        "key": made_for and name(made_for.key.encode()),
        "value": item and readable(bytes(item[VALUE][: VALUE_BYTES + 1]), VALUE_BYTES),
    }


def _origin(origin: Origin | None) -> dict[str, Any] | None:
    if origin is None:
        return None
    return {"host": name(origin.host), "pid": origin.process, "since_s": origin.since_ms / 1000}

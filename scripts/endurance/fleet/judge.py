"""Judges the watches and locks of the fleet. The `Ledger` itself finds exceptions and overlapping terms."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from scripts.endurance.events import Held, Kept, Put, Raised, Seen
from scripts.endurance.judge import Ledger, Outage, some_of


def interruption(began_s: float, ended_s: float) -> Outage:
    """Return an outage that excuses calls that have timed out. Unlike that of a kill, it excuses no lost lease."""
    return Outage(began_s, ended_s, ("Unavailable", "NoAnswer", "OutcomeUnknown"), stops_calls=False)


def faults_so_far(ledger: Ledger) -> Iterator[str]:
    """Yield the faults that no later event can excuse."""
    latest: defaultdict[int, int] = defaultdict(int)
    disordered = []
    for one in ledger.of(Seen):
        if one.revision <= latest[one.client]:
            disordered.append(one)
        latest[one.client] = max(latest[one.client], one.revision)
    if disordered:
        yield f"an event came twice or out of order: {_changes(disordered)}"
    if skipped := [one for one in _unseen(ledger) if one.revision < latest[one.client]]:
        yield f"missed event: a watch has skipped {_changes(skipped)}"


def faults_at_end(ledger: Ledger, clients: int) -> Iterator[str]:
    """Yield what is missing after all clients have ended."""
    kept = {one.client for one in ledger.of(Kept)}
    if lost := [f"client {number}" for number in range(clients) if number not in kept]:
        yield f"lost lock: {some_of(lost)}"
    latest = {one.client: one.revision for one in ledger.of(Seen)}
    if missed := [one for one in _unseen(ledger) if one.revision > latest.get(one.client, 0)]:
        yield f"missed event: a watch has ended before {_changes(missed)}"
    acknowledged = {one.revision for one in ledger.of(Put)}
    doubts = sum(one.is_in_doubt for one in ledger.of(Raised))
    if len(surplus := [one for one in ledger.of(Seen) if one.revision not in acknowledged]) > doubts:
        yield f"doubled work: events of no acknowledged put, with {doubts} writes in doubt: {_changes(surplus)}"


def works_since(ledger: Ledger, clients: int, since_s: float) -> bool:
    """Whether somebody has led since a time, and every client has made a put that a watch has delivered."""
    seen = {one.revision for one in ledger.of(Seen)}
    working = {one.client for one in ledger.of(Put) if one.began_s > since_s and one.revision in seen}
    return len(working) == clients and any(term.began_s > since_s for term in ledger.of(Held))


def longest_pause_s(ledger: Ledger, began_s: float, ended_s: float) -> float:
    """Return the longest time between two acknowledged puts of a client, among those that end in a period."""
    before_s: dict[int, float] = {}
    longest_s = 0.0
    for one in ledger.of(Put):
        if began_s < one.ended_s <= ended_s:
            longest_s = max(longest_s, one.ended_s - before_s.get(one.client, one.began_s))
        before_s[one.client] = one.ended_s
    return longest_s


def _unseen(ledger: Ledger) -> list[Put]:
    seen = {one.revision for one in ledger.of(Seen)}
    return [one for one in ledger.of(Put) if one.revision not in seen]


def _changes(changes: Iterable[Put | Seen]) -> str:
    return some_of([f"revision {one.revision} of client {one.client}" for one in changes])

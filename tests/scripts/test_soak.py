"""The judges of `python -m scripts.soak app`: each has to see the fault that it is there for."""

from __future__ import annotations

import time

from paxoskv import Entry, Event
from scripts.soak.app.observer import HELD_S_MAX, LEADERLESS_S_MAX, Observer, Troubles
from scripts.soak.app.service import TTL_S
from scripts.soak.app.verdict import judge
from scripts.soak.app.visitors import Books

LINE = b"accounts/0/.lock/"


def put(key: bytes, value: bytes, revision: int) -> Event:
    return Event(revision, key, Entry(key, value, revision, revision, 1, 0), None, True)


def deleted(key: bytes, revision: int) -> Event:
    return Event(revision, key, None, None, True)


def seen(*events: Event) -> list[str]:
    complaints: list[str] = []
    observer = Observer(Troubles(), complaints.append)
    for event in events:
        observer.see(event)
    return complaints


def test_a_write_under_a_lost_lock_is_seen() -> None:
    holds = put(LINE + b"a", b"7", 1), put(LINE + b"b", b"8", 2)
    booking = b"bookings/x"
    assert seen(*holds, put(booking, b"0 1 1", 3)) == []
    assert "lost" in seen(*holds, deleted(LINE + b"a", 3), put(booking, b"0 1 1", 4))[0]
    assert "whose turn it was not" in seen(*holds, put(booking, b"0 1 2", 3))[0]


def test_a_write_of_somebody_who_does_not_lead_is_seen() -> None:
    line = b"sweeper/.election/"
    leads = put(line + b"a", b"7", 1), put(line + b"b", b"8", 2)
    assert seen(*leads, put(b"swept", b"sweeper 1", 3)) == []
    assert "whose turn it was not" in seen(*leads, put(b"swept", b"sweeper 2", 3))[0]


def test_only_outages_and_ends_of_workers_explain_that_something_is_held_for_long() -> None:
    now_s = time.monotonic()
    troubles = Troubles()
    assert troubles.allowed_s("7", now_s, now_s + 60) == HELD_S_MAX
    troubles.outages.append((now_s - 5, now_s + 2))
    assert troubles.allowed_s("7", now_s, now_s + 60) == HELD_S_MAX + 2
    troubles.workers["7"] = now_s + 10, float("inf")
    assert troubles.allowed_s("7", now_s, now_s + 60) == HELD_S_MAX + 2 + 2 * TTL_S
    assert troubles.allowed_s("8", now_s, now_s + 60) == HELD_S_MAX + 2
    troubles.deserted.append((now_s + 10, now_s + 40))
    assert troubles.leaderless_s(now_s, now_s + 60) == LEADERLESS_S_MAX + 2 + 30


def test_what_is_lost_doubled_or_unasked_for_is_seen() -> None:
    books = Books()
    books.written["jobs"] = {"a": "yes", "b": "yes", "c": "no", "d": "maybe"}
    assert judge("jobs", books, ["a", "b"], 0) == judge("jobs", books, ["b", "d", "a"], 0) == []
    assert judge("jobs", books, ["a"], 1) == []
    assert "lost" in judge("jobs", books, ["a"], 0)[0]
    assert "more than once" in judge("jobs", books, ["a", "b", "a"], 0)[0]
    assert "surely not" in judge("jobs", books, ["a", "b", "c"], 0)[0]

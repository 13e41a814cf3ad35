"""Remembers why the core has refused something, put it off or given it up: for `paxoskv member explain` and the log."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from paxoskv.paxos.effects import Note

log = logging.getLogger(__name__)

REPEAT_S = 1.0
"""An unchanged note is logged once in this time: the core repeats some notes at every tick."""


@dataclass(slots=True)
class _Case:
    """How often there was this reason, and when and about what it was the last time."""

    count: int = 0
    latest_s: float = 0.0
    about: str = ""
    logged_s: float = float("-inf")


class Reasons:
    """The latest case of each reason. There are few reasons, so this stays small. clock: seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._cases: dict[str, _Case] = {}

    def remember(self, notes: Iterable[Note]) -> None:
        """Take the notes of one step of the core."""
        for note in notes:
            case = self._cases.setdefault(note.reason, _Case())
            case.count += 1
            case.latest_s = self._clock()
            if note.about != case.about or case.latest_s - case.logged_s >= REPEAT_S:
                case.logged_s, case.about = case.latest_s, note.about
                log.debug(note.reason, extra={"about": note.about} if note.about else None)

    def report(self) -> list[dict[str, Any]]:
        """Return them for a status, the latest first. ago_s: when that was; count: since the start of the node."""
        now = self._clock()
        latest = sorted(self._cases.items(), key=lambda item: item[1].latest_s, reverse=True)
        return [
            {"reason": reason, "about": case.about, "ago_s": round(now - case.latest_s, 3), "count": case.count}
            for reason, case in latest
        ]

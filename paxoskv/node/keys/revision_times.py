"""Records the wall-clock time of revisions, by sampling this node's state every second.

Log time cannot be used, because it stops while the cluster is down. Changes made while this node was down have no time.
Older samples are thinned out, so a time is accurate to a fiftieth of its age.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import time
from bisect import bisect_left
from pathlib import Path
from typing import NamedTuple

from zlib_ng.zlib_ng import crc32

from paxoskv.node.keys.queue_moves import QueueMoves
from paxoskv.node.replication.engine import Engine
from paxoskv.node.replication.staleness import Freshness
from paxoskv.storage.data_directory import FILE_MODE

SAMPLE_S = 1.0
PRECISION = 50
"""A time is reported only if the two samples around it are at most its age divided by this number apart."""
PRECISE_S = 2.5 * SAMPLE_S
"""Samples this close together are always precise enough."""
THIN_EVERY = 512
"""The old samples are thinned out after this many new ones."""
AGE_MS_MAX = 1000
"""A node whose state may be older than this takes no sample."""

SAVE_S = 300.0
NAME = "times"
"""The file in the node's directory. Losing it loses only the times."""

log = logging.getLogger(__name__)


class Span(NamedTuple):
    """The revisions after the previous span, up to `revision`, were applied between `from_s` and `until_s`."""

    revision: int
    from_s: float
    until_s: float


class Times:
    """The samples. sampled_s: the time of the last one, or None if there is none."""

    def __init__(self, spans: list[Span] | None = None, sampled_s: float | None = None) -> None:
        self._spans = spans or []
        self._kept = len(self._spans)
        self._sampled_s = sampled_s

    @property
    def since_s(self) -> float | None:
        """The time of the first sample. Earlier changes are older than that."""
        return self._spans[0].until_s if self._spans else None

    def record(self, revision: int, log_s: float, now_s: float) -> None:
        """Record a sample of an up-to-date state at `revision`. log_s: the age of the log."""
        if not self._spans or revision != self._spans[-1].revision:
            from_s = now_s - log_s if self._sampled_s is None else self._sampled_s
            self._spans.append(Span(revision, from_s, now_s))
            if len(self._spans) - self._kept >= THIN_EVERY:
                self._thin(now_s)
        self._sampled_s = now_s

    def of(self, revision: int, now_s: float) -> float | None:
        """Return the time of a revision, or None if it is not known precisely enough."""
        at = bisect_left(self._spans, revision, key=_revision)
        if at == len(self._spans):  # after the last sample
            return now_s if self._sampled_s is not None and now_s - self._sampled_s <= PRECISE_S else None
        span = self._spans[at]
        return span.until_s if _is_precise(span.from_s, span.until_s, now_s) else None

    def latest(self, revision: int, now_s: float) -> float:
        """Return the time by which a revision was certainly there, however imprecise that is."""
        at = bisect_left(self._spans, revision, key=_revision)
        return min(self._spans[at].until_s, now_s) if at < len(self._spans) else now_s

    def _thin(self, now_s: float) -> None:
        """Merge spans that are old enough to count as one."""
        thinned = self._spans[:1]
        for span in self._spans[1:]:
            last = thinned[-1]
            if len(thinned) > 1 and _is_precise(last.from_s, span.until_s, now_s):
                thinned[-1] = Span(span.revision, last.from_s, span.until_s)
            else:
                thinned.append(span)
        self._spans, self._kept = thinned, len(thinned)

    # In a file

    def dump(self) -> bytes:
        """Serialize the samples, with a checksum."""
        text = json.dumps([self._sampled_s, *self._spans], separators=(",", ":"))
        return f"{crc32(text.encode()):08x} {text}".encode()

    @staticmethod
    def load(data: bytes) -> Times:
        """Parse the result of `dump`. Raises: ValueError."""
        checksum, _, text = data.partition(b" ")
        if checksum != b"%08x" % crc32(text):
            raise ValueError("it is damaged")
        sampled_s, *spans = json.loads(text)
        return Times([Span(*span) for span in spans], sampled_s)


def _revision(span: Span) -> int:
    return span.revision


def _is_precise(from_s: float, until_s: float, now_s: float) -> bool:
    return until_s - from_s <= max(PRECISE_S, (now_s - until_s) / PRECISION)


class Timekeeper:
    """Samples a node's state, and saves the samples in the node's directory."""

    def __init__(self, engine: Engine, freshness: Freshness) -> None:
        self._engine = engine
        self._freshness = freshness
        self.times = Times()
        self.queue_moves = QueueMoves()

    async def load(self, directory: Path) -> None:
        """Load the earlier samples. A read that is served before would date old changes to the present."""
        self.times = await asyncio.to_thread(_read, directory / NAME)

    async def run(self, directory: Path) -> None:
        """Take samples until cancelled."""
        path = directory / NAME
        saved_s = time.monotonic()
        try:
            while True:
                self.sample()
                if time.monotonic() - saved_s > SAVE_S:
                    saved_s = time.monotonic()
                    await asyncio.to_thread(_write, path, self.times.dump())
                await asyncio.sleep(SAMPLE_S)
        finally:
            self.sample()
            _write(path, self.times.dump())

    def sample(self) -> None:
        """Record the moves of queues, and the current revision unless this node may be missing later ones."""
        machine, age_ms = self._engine.machine, self._freshness.age_ms()
        self.queue_moves.sample(machine.store, time.time())
        if age_ms is not None and age_ms <= AGE_MS_MAX:
            log_s = (machine.now_ms + self._freshness.since_applied_ms()) / 1000
            self.times.record(machine.revision, log_s, time.time())


def _read(path: Path) -> Times:
    try:
        return Times.load(path.read_bytes())
    except FileNotFoundError:
        return Times()
    except (OSError, ValueError, TypeError) as error:
        log.warning("cannot read the times of earlier changes", extra={"file": str(path), "reason": str(error)})
        return Times()


def _write(path: Path, data: bytes) -> None:
    """Replace the file. An error, such as a full disk, is only logged: the times are not essential."""
    draft = path.with_suffix(".draft")
    try:
        with open(draft, "wb", opener=lambda name, flags: os.open(name, flags, FILE_MODE)) as file:
            file.write(data)
        draft.replace(path)
    except OSError as error:
        log.warning("cannot save the times of changes", extra={"reason": str(error)})

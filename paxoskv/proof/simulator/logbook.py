"""Captures the log of production code during a run, for marks and for the trace."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from paxoskv.proof.simulator.marks import Marks
from paxoskv.proof.simulator.world import World

_MARKS: tuple[tuple[str, str, str], ...] = (
    ("connection refused", "fails its checksum", "damaged frame"),
    ("connection refused", "outside 1..", "damaged frame"),
    ("connection refused", "no hello within", "stranger refused"),
    ("connection refused", "speaks protocol", "stranger refused"),
    ("connection refused", "this is the port for", "stranger refused"),
    ("peer refused", "another incarnation", "emptied node found out"),
    ("peer refused", "", "stranger refused"),
    ("peer unreachable", "nobody listens", "process gone"),
    ("the disk has space again", "", "full disk waited out"),
    ("starting on a full disk", "", "start on a full disk"),
    ("room for a checkpoint", "are reserved", "votes stopped for a checkpoint"),
    ("a checkpoint is damaged", "", "damaged checkpoint found"),
    ("a checkpoint was damaged since it was written", "", "damaged checkpoint found"),
    ("the state here is wrong", "", "wrong state found out"),
    ("the state here was wrong before the restart", "", "wrong state found at a start"),
    ("the state here is right again", "", "wrong state replaced"),
    ("records were damaged since they were written", "", "damaged record found"),
    ("records were damaged since they were written; rewritten from memory", "", "damaged record found"),
)
"""Message, part of its reason, mark."""

_FIELDS = ("node", "peer", "remote", "reason", "role", "leader", "ballot", "slots")


class _Logbook(logging.Handler):
    def __init__(self, world: World, marks: Marks) -> None:
        super().__init__()
        self._world = world
        self._marks = marks

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1] is not None:
            raise record.exc_info[1]  # an error that a real process would survive is still a bug
        reason = str(getattr(record, "reason", ""))
        for message, part, mark in _MARKS:
            if record.msg == message and part in reason:
                self._marks.hit(mark)
        if self._world.telling:
            fields = {name: getattr(record, name) for name in _FIELDS if hasattr(record, name)}
            self._world.tell(f"  {self._world.speaker}: {record.msg} {fields}")


@contextmanager
def kept(world: World, marks: Marks) -> Iterator[None]:
    """Capture the log for the duration of a run. No other handler receives it."""
    logger = logging.getLogger("paxoskv")
    before = (logger.handlers[:], logger.level, logger.propagate)
    logger.handlers[:] = [_Logbook(world, marks)]
    logger.setLevel(logging.INFO)
    logger.propagate = False
    try:
        yield
    finally:
        logger.handlers[:], level, logger.propagate = before
        logger.setLevel(level)

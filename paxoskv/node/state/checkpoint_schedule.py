"""Decides when a checkpoint is due, by comparing what it costs with what the next start would pay for the log.

The costs are estimates of processor time. They were measured on the machine that docs/speed.md describes.
"""

from __future__ import annotations

from typing import NamedTuple

SLOT_S = 10e-6
"""A start pays this for each slot of the journal that it verifies, and again for each slot that it replays."""
OPERATION_S = 4e-6
LOG_BYTE_S = 4e-9
STATE_BYTE_S = 10e-9
"""A checkpoint pays this for each byte of the state, which it writes and reads back."""

START_S_MIN = 0.2
START_S_MAX = 0.5
"""A rested node lets the log add START_S_MIN to its start, and a busy one up to START_S_MAX."""
IDLE_WEIGHT = 0.1
"""The cost of a checkpoint counts this little while nobody writes."""

GROWTH_BYTES_MIN = 32 << 20
GROWTH_SCALE_MAX = 4
"""A log that is quick to replay may reach this many times GROWTH_BYTES_MIN."""
AMPLE_BYTES = 128 << 20
"""The part of a state beyond this size allows a longer log. All files then take less than 3.5 times the data."""
SPARE_BYTES = 52 << 20
"""The planned disk space has 200 MiB beyond five times the data. Each of the journal's two logs may use this much."""

SERVED_GROWTH = 4
"""While a peer copies a checkpoint, the log may be this many times as long. An even slower peer has to start over."""
WAITING_BYTES = 32 << 20
"""The log may be this much longer while the newest checkpoint is not known to be right. The next one would replace the
one that is, which a member that is far behind needs in order to break a tie between two states (P49).
"""


class ScheduleInputs(NamedTuple):
    """What the decision depends on. The log is the part of the journal after the newest checkpoint."""

    log_bytes: int = 0
    log_operations: int = 0
    log_slots: int = 0
    journal_slots: int = 0
    state_bytes: int = 0
    file_bytes: int = 0  # the size of the newest checkpoint
    files: int = 0
    is_large: bool = False  # the older checkpoint is removed before the next one is written
    is_confirmed: bool = True  # the newest checkpoint is known to be right
    is_sending: bool = False  # a peer is copying a checkpoint
    is_young: bool = False  # the node has just started, and may be catching up
    is_rested: bool = False  # the last checkpoint was long ago, compared with the time that it took
    is_idle: bool = False  # the writes have stopped, and no voter needs what would be trimmed


def is_due(facts: ScheduleInputs) -> bool:
    """Whether to write a checkpoint now."""
    slots_s = SLOT_S * (facts.journal_slots + facts.log_slots)
    start_s = slots_s + OPERATION_S * facts.log_operations + LOG_BYTE_S * facts.log_bytes
    checkpoint_s = STATE_BYTE_S * facts.state_bytes
    if facts.log_bytes >= log_bytes_max(facts):
        return True
    if facts.log_bytes >= log_bytes_min(facts) and start_s >= min(START_S_MAX, checkpoint_s):
        return True
    if facts.is_sending or not facts.is_confirmed:  # An early checkpoint must replace none that a peer may need (P49).
        return False
    if facts.is_idle and facts.log_bytes >= GROWTH_BYTES_MIN and start_s >= IDLE_WEIGHT * checkpoint_s:
        return True
    return facts.is_rested and (slots_s if facts.is_young else start_s) >= max(START_S_MIN, checkpoint_s)


def log_bytes_min(facts: ScheduleInputs) -> int:
    """Return the log that a busy node waits for, so that checkpoints write at most two bytes for each of its bytes."""
    size = max(GROWTH_BYTES_MIN, facts.file_bytes // 2 + max(0, facts.file_bytes - AMPLE_BYTES) // 10)
    if facts.is_sending:
        size *= SERVED_GROWTH
    return size + WAITING_BYTES if facts.files == 2 and not facts.is_confirmed else size


def log_bytes_max(facts: ScheduleInputs) -> int:
    """Return the longest log that the planned disk space allows.

    Of five times the state, checkpoints and a backup take three, or four for a small state. Two logs share the rest.
    """
    room_bytes = SPARE_BYTES + facts.file_bytes // (1 if facts.is_large else 2) if facts.files else 0
    return max(log_bytes_min(facts), min(room_bytes, GROWTH_SCALE_MAX * GROWTH_BYTES_MIN))

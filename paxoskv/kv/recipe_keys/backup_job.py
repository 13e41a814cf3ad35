"""Scheduled backups have the record of a daily job, so that everything that reports on jobs reports on them too."""

from __future__ import annotations

from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from paxoskv.kv.recipe_keys.job_runs import FOLDER, JobRun
from paxoskv.kv.recipe_keys.jobs import RECORD, JobRecord, parse_record

NAME = b"paxoskv-backup.keep-days"  # a user's own job may well be called paxoskv-backup
PERIOD_S = 86_400.0
KEY = NAME + FOLDER + f"{RECORD} {PERIOD_S}".encode()

_TEXT_CHARS_MAX = 300
"""A record with three such texts fits its limit, even if JSON escapes every character."""


class Run(NamedTuple):
    """What a client reports about its backup. error: why it failed, or ""."""

    duration_s: float
    host: str
    pid: int
    error: str


def record_after(stored: bytes, ended: Run, now_s: float) -> bytes:
    """Return the record after a backup that has just ended.

    The job is overdue two days after its last success, so that one missed night raises no alarm.
    """
    started_s = max(now_s - ended.duration_s, 0.0)
    record = parse_record(stored) or JobRecord(str(PERIOD_S), started_s, PERIOD_S, slack_s=PERIOD_S)
    host, error = ended.host[:_TEXT_CHARS_MAX], ended.error[:_TEXT_CHARS_MAX]
    run = JobRun(started_s, now_s - started_s, host, ended.pid, error, record.schedule, due_s=started_s)
    if error:
        return msgspec.json.encode(replace(record, last_failure=run, has_failed=True))
    return msgspec.json.encode(replace(record, last_success=run, has_failed=False, due_s=started_s + PERIOD_S))

"""Finds the jobs through the store's index, however many other keys there are. The state may change between steps."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice
from typing import NamedTuple, get_args

from paxoskv.internal.letter_case import folded
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.key_records import CREATED, header, value_head
from paxoskv.kv.recipe_keys.job_reports import BAD_STATES, LINE, StoredJob
from paxoskv.kv.recipe_keys.job_runs import FOLDER, RECORD_BYTES_MAX
from paxoskv.kv.recipe_keys.jobs import State
from paxoskv.kv.state_machine import Machine
from paxoskv.net.protocol import prefix_end
from paxoskv.node.reads.ls_and_history import SEEK_KEYS
from paxoskv.node.reads.view import View

NAMES = 50
"""The names in one page."""
_KEYS_MAX = 1000
"""At most this many keys are read from a job's folder, and from its lock (P42)."""


class JobCensus(NamedTuple):
    """counts: how many jobs are in each state. bad: the name and the state of each job that is in a bad one."""

    counts: dict[State, int]
    bad: list[tuple[bytes, State]]

    def bad_states(self, may_read: Callable[[bytes, bytes], bool]) -> dict[State, int]:
        """Return how many of the jobs that a reader's list shows are in each bad state."""
        found = Counter(state for name, state in self.bad if all(may_read(*one) for one in _intervals(name)))
        return {state: found[state] for state in self.counts}


def names(view: View, prefix: bytes, start: bytes, text: bytes = b"") -> Steps[tuple[list[bytes], bytes | None]]:
    """Return a page of the jobs that the caller may read, and where the next starts. text: in the `folded` names."""
    found: list[bytes] = []
    for name in _all_names(view.machine, prefix, start):
        if text in folded(name) and all(view.may_read(*one) for one in _intervals(name)):
            if len(found) == NAMES:
                return found, name + FOLDER
            found.append(name)
        view.looked_at += SEEK_KEYS
        yield
    view.machine.store.stored(prefix)  # This refuses if the state was dropped meanwhile, and its index with it.
    return found, None


def read(view: View, name: bytes) -> StoredJob:
    """Return a job. Raises: Refusal."""
    for interval in _intervals(name):
        view.check(*interval)
    return _stored(view.machine, name)


def count(machine: Machine) -> Steps[JobCensus]:
    """Return the states of all jobs."""
    census = JobCensus(dict.fromkeys(get_args(State), 0), [])
    for name in _all_names(machine, b"", b""):
        for report in _stored(machine, name).reports(time.time()):
            census.counts[report.state] += 1
            if report.state in BAD_STATES:
                census.bad.append((name, report.state))
        yield
    return census


def _all_names(machine: Machine, prefix: bytes, start: bytes) -> Iterator[bytes]:
    at = max(prefix, start)
    while (key := next(machine.store.recipes.job_keys.irange(at), None)) and key.startswith(prefix):
        name = key[: key.index(FOLDER, 1)]
        at = prefix_end(name + FOLDER)
        yield name


def _intervals(name: bytes) -> list[tuple[bytes, bytes]]:
    return [(name + part, prefix_end(name + part)) for part in (FOLDER, LINE)]


def _stored(machine: Machine, name: bytes) -> StoredJob:
    store = machine.store
    folder, line = (islice(store.stored_keys(*one), _KEYS_MAX) for one in _intervals(name))
    values = {key: value_head(packed, RECORD_BYTES_MAX + 1) for key in folder if (packed := store.packed(key))}
    tokens = [header(packed)[CREATED] for key in line if (packed := store.packed(key))]
    return StoredJob(name, values, min(tokens, default=None))

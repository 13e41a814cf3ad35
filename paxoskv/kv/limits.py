"""The limits of the state machine, on the size of commands and on what is kept."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Literal, NamedTuple

ITEMS_MAX = 1024
"""The longest array inside a command that a decoder accepts. No log contains a longer one (H3)."""
DEPTH_MAX = 8
"""The deepest nesting of transactions that a decoder accepts."""
BULK_KEYS_MAX = 50_000
"""Before LARGE_STORE: the most keys that one command sorts, filters or deletes in bulk, and that a shared lease holds.

It affects the results of commands in the log, so it must never change. That is true of all numbers here.
"""
STORE_PASSES_MAX = 4
"""With LARGE_STORE, one command may also compare, sort or filter every key of the store this many times."""
LEASES_DEFAULT, SESSIONS_DEFAULT = 50_000, 10_000
COUNT_MAX = 1 << 24
"""The highest value of `leases_max` and `sessions_max`. LARGE_STORE replaces their defaults by it."""
QUOTA_BYTES_MIN, QUOTA_BYTES_MAX = 1_000_000, 1 << 44
SORTED_BYTES_PER_KEY = 512
"""Sorting by value copies the values, so this many bytes count as one more key."""

LARGE_BYTES = 64 << 10
"""Smaller commands may overtake a command of this size while it waits, in a client or in a node (P46)."""

_READABLE_MAX = {"txn_operations_max": ITEMS_MAX, "txn_depth_max": DEPTH_MAX, "keep_alive_leases_max": ITEMS_MAX}

RULES = (
    "sessions_max",
    "session_replies_max",
    "session_reply_bytes_max",
    "session_idle_ms",
    "leases_max",
    "lease_keys_max",
    "expiry_keys_max",
    "command_keys_max",
    "reply_bytes_max",
    "grown_value_bytes_max",
)
"""The limits that decide what a command does, in the order in which they enter the digest."""


@dataclass(frozen=True, slots=True)
class KvLimits:
    """The admission limits and those of the history may differ between nodes, and may change at any restart.

    All others decide what a command does, so they are a part of the cluster's identity: every replica must have the
    same ones from its first slot on (P26). The machine mixes them into its digest. The log can change some: see `Caps`.

    Admission to the log:

    batch_commands_max, batch_bytes_max: of one slot; a single larger command still gets a slot of its own.
    command_bytes_max:        of one command.
    txn_operations_max:       in the longer branch of a transaction, nested ones included; and as many compares.
    txn_depth_max:            transactions within one another; 1 allows no nested one.
    lease_ttl_ms_min, lease_ttl_ms_max: time to live that a lease may have.
    keep_alive_leases_max:    renewed by one command.

    Sessions:

    sessions_max:             open at the same time.
    session_replies_max:      replies that one session keeps because its client has not confirmed them; one more for the
                              write that comes next.
    session_reply_bytes_max:  bytes of values in those replies; the one that passes the bound is still kept.
    session_idle_ms:          the longest log time that a session stays alive without a command.

    Leases, and what one command may do:

    leases_max, lease_keys_max: alive at the same time; keys attached to one of them.
    expiry_keys_max:          that expire in one slot, leases counted too; the one that passes it is expired whole.
    command_keys_max:         that one command compares, deletes or returns.
    reply_bytes_max:          of the records in the reply of one write.
    grown_value_bytes_max:    of a value that grows by appending.

    History, in the memory of a node:

    history_events_max, history_bytes_max: changes kept for watches and past reads, their keys and former values. Those
                              of the last slot are kept for a while even if they alone are more. None: time and the
                              quota decide, see `History.trim`.

    quota_bytes:              of the whole state, on this node: see `paxoskv.kv.quota_usage`.
    safe_quota_bytes:         the largest quota that the memory of this node holds.

    Raises: ValueError if a limit is less than 1, or a transaction could be larger than any version can read.
    """

    key_bytes_max: int = 4096
    value_bytes_max: int = 3 << 19
    batch_commands_max: int = 4096
    batch_bytes_max: int = 1 << 20
    sessions_max: int = SESSIONS_DEFAULT
    session_replies_max: int = 1024
    session_reply_bytes_max: int = 16 << 20
    session_idle_ms: int = 600_000
    command_bytes_max: int = (3 << 19) + (64 << 10)
    txn_operations_max: int = 128
    txn_depth_max: int = DEPTH_MAX
    lease_ttl_ms_min: int = 500
    lease_ttl_ms_max: int = 9_000_000_000_000
    keep_alive_leases_max: int = 1024
    leases_max: int = LEASES_DEFAULT
    lease_keys_max: int = 4096
    expiry_keys_max: int = 4096
    command_keys_max: int = 10_000
    reply_bytes_max: int = 3 << 19
    grown_value_bytes_max: int = 1 << 20
    history_events_max: int | None = None
    history_bytes_max: int | None = None
    quota_bytes: int = 1 << 40
    safe_quota_bytes: int = QUOTA_BYTES_MAX

    def __post_init__(self) -> None:
        for name, limit in asdict(self).items():
            if limit is not None and limit < 1:
                raise ValueError(f"{name} is {limit}: it must be at least 1")
        for name, most in _READABLE_MAX.items():
            if getattr(self, name) > most:
                raise ValueError(f"{name} is {getattr(self, name)}: it must be at most {most}")


Settable = Literal["leases_max", "sessions_max", "quota_bytes"]
"""What SET_LIMIT changes: two fields of `Caps`, and the quota. With 0, the quota follows the members again."""


class Caps(NamedTuple):
    """The limits on counts that are in force. They begin as those of `KvLimits`, and are part of the replicated state.

    are_lifted: whether the log has the feature LARGE_STORE. A lease then holds any number of keys, and a write deletes
    any number. Only the quota bounds them.
    """

    leases_max: int
    sessions_max: int
    are_lifted: bool = False

    def lifted(self) -> Caps:
        """Return the limits under LARGE_STORE. Those that an operator has chosen stay."""
        if self.are_lifted:
            return self
        return Caps(
            leases_max=COUNT_MAX if self.leases_max == LEASES_DEFAULT else self.leases_max,
            sessions_max=COUNT_MAX if self.sessions_max == SESSIONS_DEFAULT else self.sessions_max,
            are_lifted=True,
        )

"""The tables of a backup, designed to be readable in an SQLite shell. Any change needs a new FORMAT."""

from __future__ import annotations

from dataclasses import MISSING, dataclass, fields
from typing import Any

FORMAT = 1
NEWER_FORMAT = 2
"""The format of a backup that older versions must refuse, because they would keep expiring keys or lock users out."""
APPLICATION_ID = int.from_bytes(b"pxkv", "big")
"""Identifies the file as a paxoskv backup (`PRAGMA application_id`)."""

FACTS = "CREATE TABLE facts(name TEXT PRIMARY KEY, value, meaning TEXT) WITHOUT ROWID"

KEYS = (
    "CREATE TABLE keys(key BLOB PRIMARY KEY, value BLOB, created INTEGER, modified INTEGER, version INTEGER, "
    "lease INTEGER, key_is_text INTEGER, value_is_text INTEGER) WITHOUT ROWID"
)
LEASES = "CREATE TABLE leases(lease INTEGER PRIMARY KEY, ttl_ms INTEGER, remaining_ms INTEGER)"

READABLE = (
    "CREATE VIEW readable AS SELECT "
    "CASE WHEN key_is_text THEN CAST(key AS TEXT) ELSE quote(key) END AS key, "
    "CASE WHEN value_is_text THEN CAST(value AS TEXT) ELSE quote(value) END AS value, "
    "created, modified, version, lease FROM keys"
)
"""A readable view of the keys: text appears as text, and other data as X'00FF'."""

STATEMENTS = (FACTS, KEYS, LEASES, READABLE)

_MEANINGS = {
    "written_by": "version that wrote this file",
    "taken_at": "time of the backup, by the client's clock",
    "cluster": "identity of the cluster",
    "node": "node that supplied the state",
    "revision": "revision of the last change in this file",
    "slot": "last applied log slot",
    "ballot_round": "highest ballot round of any leader up to that slot",
    "log_time_ms": "log time, which determines lease expiry",
    "keys": "rows in the table keys",
    "leases": "rows in the table leases",
    "leases_granted": "number of the newest lease",
    "sessions_opened": "number of the newest client session",
    "member_changes": "slots of the latest membership changes, if any",
    "log_digest": "digest of the applied log",
    "digest": "digest of the state, as `paxoskv status` shows it at that slot",
    "users": "number of users; the row `rights` has their roles",
    "shared_leases": "numbers of the leases that have no owner",
}

RIGHTS = "rights"
"""The fact that holds users and roles. It is not a table, because older versions reject files with extra tables."""
RIGHTS_MEANING = "users, roles and password hashes, encoded for `paxoskv restore`"


@dataclass(frozen=True, slots=True)
class Facts:
    """The metadata of a backup: the rows of the table `facts`."""

    written_by: str
    taken_at: str
    cluster: str
    node: int
    revision: int
    slot: int
    ballot_round: int
    log_time_ms: int
    keys: int
    leases: int
    leases_granted: int
    sessions_opened: int
    member_changes: str
    log_digest: str
    digest: str
    users: int = 0
    shared_leases: str = ""

    def rows(self) -> list[tuple[str, int | str, str]]:
        """Return the rows of the table."""
        return [(name, getattr(self, name), meaning) for name, meaning in _MEANINGS.items()]

    @classmethod
    def of(cls, rows: dict[Any, Any]) -> Facts:
        """Return the facts in `rows`, by name. Facts from later versions are ignored. Raises: ValueError."""
        found: dict[str, Any] = {}
        for field in fields(cls):
            value = rows.get(field.name, None if field.default is MISSING else field.default)
            if type(value).__name__ != field.type or (type(value) is int and value < 0):
                raise ValueError(f"the fact {field.name} is missing or invalid")
            found[field.name] = value
        int(found["log_digest"], 16)
        [int(slot) for slot in found["member_changes"].split()]
        return cls(**found)


def signed(lease: int) -> int:
    """Return a lease number as the signed 64-bit integer that SQLite stores."""
    return lease - (lease >> 63 << 64)


def is_text(data: bytes) -> bool:
    """Whether `data` can be shown as text as it is."""
    if 0 in data:
        return False
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True

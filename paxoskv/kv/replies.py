"""What the state machine answers: plain tuples of atoms, which travel as they are.

A reply is `(code, revision, slot, ...)`; more fields may follow in later versions.

    (APPLIED, revision, slot, ...)              followed by the `reply` of the command in `paxoskv.kv.schema`
    (COMPARE_FAILED, revision, slot, record)    record: the present one, None if the key is absent
    (code, revision, slot)                      a refusal: nothing was changed
    (code, revision, slot, index)               a refused transaction; index: of the operation, -1 for the compares

revision: of the store right after the command. slot: where the command was first applied; a retry is told the same.
"""

from __future__ import annotations

from typing import Any

Reply = tuple[Any, ...]

BARE_ITEMS = 3
"""A reply that has no more than code, revision and slot."""


class Refused(Exception):
    """The state does not allow what a command asks: it changes nothing. code: the reply's, from this module."""

    def __init__(self, code: int) -> None:
        super().__init__(f"refused with reply code {code}")
        self.code = code


APPLIED = 0
COMPARE_FAILED = 1
"""The condition of a cas did not hold: nothing changed. An outcome like APPLIED: it is kept for retries."""
SESSION_EXPIRED = 2
"""The session does not exist: it expired, was closed, or never was. An earlier copy of the write may have run."""
SEQ_ACKNOWLEDGED = 3
"""The client has confirmed the reply of this number, so this is a late copy."""
TOO_MANY_REPLIES = 4
"""The session keeps as many replies as it may: the client has to confirm some. A later retry may run."""
TOO_MANY_SESSIONS = 5
"""No room for another session until one is closed or expires."""

LEASE_NOT_FOUND = 6
"""The lease does not exist: it expired, was revoked, or never was."""
TOO_MANY_LEASES = 7
"""No room for another lease until one is revoked or expires."""
TOO_MANY_LEASE_KEYS = 8
"""The lease holds as many keys as it may."""
NOT_A_NUMBER = 9
"""The value to be incremented is not the decimal text of a signed number of 64 bits."""
NUMBER_OVERFLOW = 10
"""The sum would not fit in a signed number of 64 bits."""
VALUE_TOO_LARGE = 11
"""The value would grow beyond its limit."""
TOO_MANY_KEYS = 12
"""The command would have to look at more keys than one may: ask for less, or in pieces."""
REPLY_TOO_LARGE = 13
"""The records asked for are more than the reply of a write may hold: read them without writing."""
FUTURE_REVISION = 14
"""The revision to compact up to does not exist yet."""

MEMBERS_CHANGED = 15
"""The members are not those any more that the change begins with, or the change before does not rule yet."""
LEASE_EXISTS = 16
"""A lease with the chosen number exists."""
KEY_NOT_FOUND = 17
"""A put with MUST_EXIST found no such key."""


DENIED = 30
"""Whoever asks may not do that: no role of the user allows it, or nobody has logged in."""
NO_SUCH_USER = 31
"""The user or the role to be changed does not exist."""
ALREADY_EXISTS = 32
"""The user or the role to be added exists."""

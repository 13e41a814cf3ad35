"""The replies of the state machine: plain tuples of atoms, which are sent unchanged.

A reply is `(code, revision, slot, ...)`; more fields may follow in later versions.

    (APPLIED, revision, slot, ...)              followed by the `reply` of the command in `paxoskv.kv.command_schema`
    (COMPARE_FAILED, revision, slot, record)    record: the present one, None if the key is absent
    (code, revision, slot)                      a refusal: nothing was changed
    (code, revision, slot, index)               a refused transaction; index: of the operation, -1 for the compares

revision: the store's, right after the command. slot: where the command was first applied. A retry gets the same values.
"""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta, Struct

from paxoskv.kv import operations

Reply = tuple[Any, ...]
"""Each command has its own fields, which `command_schema` lists.

Sessions and snapshots keep replies as these arrays.
"""
Result = Reply
"""A part of a reply: the result of one operation, or the code and the fields after the slot."""
Number = Annotated[int, Meta(ge=0, le=operations.NUMBER_MAX)]
Unsigned = Annotated[int, Meta(ge=0)]
"""A number of 64 bits, such as a lease or 0; msgpack has no larger ones."""

BARE_ITEMS = 3
"""A reply that has no more than code, revision and slot."""


class Record(Struct, array_like=True, gc=False):
    """A record in a reply; see `paxoskv.kv.key_records`. Later versions may append fields."""

    value: bytes
    created: Number
    modified: Number
    version: Number
    lease: Unsigned


class Found(Struct, array_like=True, gc=False):
    """A key and its record in a reply."""

    key: bytes
    record: Record


class PickedItem(Struct, array_like=True, gc=False):
    """An item that a queue hands out. attempts: including this one. value: None if it is large, and has to be read.

    origin: as `paxoskv.kv.queues.records` encodes it, or None for a plain item. note: what its last claim has left.
    tally: how its earlier starts have ended, encoded likewise, or None if it had none.
    """

    number: Unsigned
    attempts: Number
    value: bytes | None
    origin: bytes | None
    note: bytes
    tally: bytes | None


class DueCron(Struct, array_like=True, gc=False):
    """A key of a queue whose cron expression is due. record: its encoded record, without the value."""

    item_key: bytes
    record: bytes


CLAIM_LOST, CLAIM_ENDED, VALUE_REPLACED = range(3)
"""The outcomes of the end of a claim. With the last, a put has changed the item during its run, so it is free again."""


class Refused(Exception):
    """The current state does not allow a command, so it changes nothing. code: a reply code from this module."""

    def __init__(self, code: int) -> None:
        super().__init__(f"refused with reply code {code}")
        self.code = code


APPLIED = 0
COMPARE_FAILED = 1
"""The condition of a cas failed, and nothing changed. Like APPLIED, this outcome is kept for retries."""
SESSION_EXPIRED = 2
"""The session expired, was closed, or never existed. An earlier copy of the write may have run."""
SEQ_ACKNOWLEDGED = 3
"""The client has already acknowledged the reply to this number, so this is a late copy."""
TOO_MANY_REPLIES = 4
"""The session has reached its limit of replies. A retry may succeed after the client has acknowledged some."""
TOO_MANY_SESSIONS = 5
"""No room for another session until one is closed or expires."""

LEASE_NOT_FOUND = 6
"""The lease expired, was revoked, or never existed."""
TOO_MANY_LEASES = 7
"""No room for another lease until one is revoked or expires."""
TOO_MANY_LEASE_KEYS = 8
"""The lease has reached its limit of keys."""
NOT_A_NUMBER = 9
"""The value to be incremented is not the decimal text of a signed number of 64 bits."""
NUMBER_OVERFLOW = 10
"""The sum would not fit in a signed number of 64 bits."""
VALUE_TOO_LARGE = 11
"""The value would grow beyond its limit."""
TOO_MANY_KEYS = 12
"""The command would examine too many keys. It has to be narrowed or split."""
REPLY_TOO_LARGE = 13
"""The requested records do not fit in the reply to a write. They have to be read separately."""
FUTURE_REVISION = 14
"""The revision to compact up to does not exist yet."""

MEMBERS_CHANGED = 15
"""The members have changed since this change was made, or the previous change is not yet in effect."""
LEASE_EXISTS = 16
"""A lease with the chosen number exists."""
KEY_NOT_FOUND = 17
"""A put with MUST_EXIST found no such key."""


DENIED = 30
"""No role of the user allows the command, or the client is not logged in."""
NO_SUCH_USER = 31
"""The user or the role to be changed does not exist."""
ALREADY_EXISTS = 32
"""The user or the role to be added exists."""

"""The contents of the log: commands as clients encode them, and the batches that make up a slot's value.

A command is the msgpack array `[op, session, seq, acked, field, ...]`; `paxoskv.kv.command_schema` describes the
fields.

session: the id from `open_session`. seq: the client's number of the write in its session, the same on every retry.
Numbers grow by steps of any size. acked: the client settled all its writes up to this number, so their replies may be
forgotten (P25). All three are 0 in a command that has no session.

A batch is `[BATCH_FORMAT, elapsed_ms, [command, ...]]`, its commands opaque bytes; b"" is the no-op. One with commands
that not every version knows is `[NEWER_FORMAT, elapsed_ms, [command, ...], [feature, ...]]`, and lists their features.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Final, NamedTuple

from msgspec import Meta
from msgspec.msgpack import Decoder

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv.members import Member
from paxoskv.kv.operations import (
    ACQUIRE as ACQUIRE,
    CAS as CAS,
    CLOSE_SESSION as CLOSE_SESSION,
    COMPACT as COMPACT,
    DELETE as DELETE,
    EXPIRES,
    EXTEND as EXTEND,
    FINISH_RESTORE as FINISH_RESTORE,
    FIRST_REVISION as FIRST_REVISION,
    GOVERN as GOVERN,
    GRANT as GRANT,
    GRANT_WITH as GRANT_WITH,
    KEEP_ALIVE as KEEP_ALIVE,
    MEMBERS as MEMBERS,
    NUMBER_MAX as NUMBER_MAX,
    ON_BEHALF as ON_BEHALF,
    OPEN_SESSION as OPEN_SESSION,
    PUT as PUT,
    PUT_WITH,
    RAISE_REVISION as RAISE_REVISION,
    RELEASE as RELEASE,
    RESUME as RESUME,
    REVOKE as REVOKE,
    SET_LIMIT as SET_LIMIT,
    BadCommand as BadCommand,
    CommandTooLarge as CommandTooLarge,
    Operation,
)
from paxoskv.kv.permissions import Action

FIRST_RELEASE_OP_MAX: Final = CLOSE_SESSION
"""The commands up to this number are those of the first release, so every node understands them."""

SHARED = 1
"""For GRANT_WITH: the lease has no owner."""

EXPECT_VALUE = 0
"""The key exists and holds exactly the operand, bytes."""
ABSENT = 1
"""The key does not exist; the operand is nil."""
REVISION = 2
"""The key exists and was last modified at the operand, a revision. This is safe even if values recur (P28)."""

BATCH_FORMAT = 1
NEWER_FORMAT = 2

_Number = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
_BATCH_HEAD = pack((BATCH_FORMAT, 0, ()))[:2]
_NEWER_HEAD = pack((NEWER_FORMAT, 0, (), ()))[:2]
_read_batch = Decoder(tuple[int, _Number, tuple[bytes, ...]]).decode
_read_newer = Decoder(tuple[int, _Number, tuple[bytes, ...], tuple[str, ...]]).decode


class BadBatch(ValueError):
    """A chosen value is damaged, or was written by a newer version. The node has to stop."""


class UnknownCommand(BadBatch):
    """The same for one command of a batch. Skipping it would make this replica differ from the others (P35)."""


class Batch(NamedTuple):
    """The value of one slot.

    elapsed_ms: the log time that passes before its commands run. features: those that its commands need.
    """

    elapsed_ms: int
    commands: tuple[bytes, ...]
    features: tuple[str, ...] = ()


NO_COMMANDS = Batch(0, ())
"""The batch that the no-op, b"", stands for."""


# Encoding, for clients


def put(session: int, seq: int, acked: int, key: bytes, value: bytes, lease: int = 0) -> bytes:
    """Encode the command that sets `key` to `value`.

    session, seq, acked: identify the write, so that a retry does not run twice (see the top of this module).
    lease: the lease whose end deletes the key, or 0 for none.
    """
    return pack((PUT, session, seq, acked, key, value, lease))


def put_expiring(session: int, seq: int, acked: int, key: bytes, value: bytes, ttl_ms: int) -> bytes:
    """Set `key` to `value` for `ttl_ms`."""
    return pack((PUT_WITH, session, seq, acked, key, value, ttl_ms, EXPIRES))


def delete(session: int, seq: int, acked: int, key: bytes) -> bytes:
    """Remove `key`, if it exists."""
    return pack((DELETE, session, seq, acked, key))


def cas(
    session: int, seq: int, acked: int, key: bytes, value: bytes, condition: int, operand: bytes | int | None
) -> bytes:
    """Set `key` to `value` if the condition holds: EXPECT_VALUE, ABSENT or REVISION, each with its operand."""
    return pack((CAS, session, seq, acked, key, value, condition, operand))


def open_session() -> bytes:
    """Ask for a session; its id comes with the reply."""
    return pack((OPEN_SESSION, 0, 0, 0))


def close_session(session: int, seq: int, acked: int) -> bytes:
    """Forget the session and its replies."""
    return pack((CLOSE_SESSION, session, seq, acked))


def write(session: int, seq: int, acked: int, operation: Operation) -> bytes:
    """Carry out one operation, which may be a transaction."""
    return pack((operation[0], session, seq, acked, *operation[1:]))


def grant(session: int, seq: int, acked: int, ttl_ms: int, lease: int = 0, options: int = 0) -> bytes:
    """Ask for a lease that lives for `ttl_ms` of log time unless it is renewed; its id comes with the reply."""
    if lease or options:
        return pack((GRANT_WITH, session, seq, acked, ttl_ms, lease, options))
    return pack((GRANT, session, seq, acked, ttl_ms))


def keep_alive(leases: Iterable[int]) -> bytes:
    """Renew each of these leases for its full TTL."""
    return pack((KEEP_ALIVE, 0, 0, 0, list(leases)))


def is_renewal(command: object) -> bool:
    """Whether a client's command, which may be invalid, renews leases. Its operation follows the array's first byte."""
    return isinstance(command, bytes) and len(command) > 1 and command[1] == KEEP_ALIVE


def revoke(session: int, seq: int, acked: int, lease: int) -> bytes:
    """End a lease, and delete the keys that it holds."""
    return pack((REVOKE, session, seq, acked, lease))


def first_revision() -> bytes:
    """Move a store at revision 0 to revision 1, where etcd begins."""
    return pack((FIRST_REVISION, 0, 0, 0))


def extend() -> bytes:
    """Renew every lease for its full TTL. This is a new leader's first command (P18)."""
    return pack((EXTEND, 0, 0, 0))


def resume(slot: int, elapsed_ms: int) -> bytes:
    """Continue log time from where the previous leader stopped. This is a new leader's first command.

    The log has been idle for `elapsed_ms` since its last batch, in `slot`. That time passes now, unless another batch
    has followed, which would count it twice. Every lease keeps its remaining time, and at least enough for its holder
    to find the new leader.
    """
    return pack((RESUME, 0, 0, 0, slot, elapsed_ms))


def compact(session: int, seq: int, acked: int, revision: int) -> bytes:
    """Forget the history up to `revision`."""
    return pack((COMPACT, session, seq, acked, revision))


def raise_revision(session: int, seq: int, acked: int, revision: int) -> bytes:
    """Go to `revision` and forget the history, unless the store is there already."""
    return pack((RAISE_REVISION, session, seq, acked, revision))


def finish_restore(time_us: int) -> bytes:
    """Raise the numbers of revisions, leases and sessions to a leader's time, and forget the history (P87).

    A number that is higher already stays. The command changes nothing unless the state has a `PendingRaise`, which it
    removes.
    """
    return pack((FINISH_RESTORE, 0, 0, 0, time_us))


def set_limit(session: int, seq: int, acked: int, limit: str, value: int) -> bytes:
    """Change a limit for the whole cluster."""
    return pack((SET_LIMIT, session, seq, acked, limit, value))


def change_members(follows: int, phase2: int, members: Iterable[Member]) -> bytes:
    """Make these the members, in ascending order; void unless the last change was that in slot `follows`."""
    return pack((MEMBERS, 0, 0, 0, follows, phase2, list(members)))


def govern(session: int, seq: int, acked: int, action: Action) -> bytes:
    """Change users or roles: see `paxoskv.kv.permissions`."""
    return pack((GOVERN, session, seq, acked, action))


# Batches


def encode_batch(elapsed_ms: int, commands: Sequence[bytes], features: Sequence[str] = ()) -> bytes:
    """Pack encoded commands into a batch, which is the value that Paxos chooses for one slot.

    elapsed_ms: how far the batch advances log time, the replicated clock by which leases and TTLs expire. A batch
    without commands does only that.
    features: the names of the newer features that the batch uses. A node that does not know one of them stops instead
    of applying the batch wrongly. A batch without features has the older format, which every version reads.
    """
    assert elapsed_ms >= 0, f"log time never goes back: {elapsed_ms} ms"
    if features:
        return pack((NEWER_FORMAT, elapsed_ms, commands, features))
    return pack((BATCH_FORMAT, elapsed_ms, commands))


def decode_batch(value: bytes) -> Batch:
    """Return the batch in a chosen value, without decoding its commands. Raises: BadBatch."""
    if not value:
        return NO_COMMANDS
    head = value[:2]
    if head not in (_BATCH_HEAD, _NEWER_HEAD):
        raise BadBatch(
            f"a chosen value of {len(value)} bytes is not a batch of format {BATCH_FORMAT} or {NEWER_FORMAT}: a newer"
            " version wrote it, or it is damaged"
        )
    try:
        return Batch(*(_read_batch if head == _BATCH_HEAD else _read_newer)(value)[1:])
    except ValueError as error:
        raise BadBatch(f"a chosen value of {len(value)} bytes is not a batch; it is damaged: {error}") from None

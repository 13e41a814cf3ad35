"""What stands in the log: commands as clients encode them, and the batches that make up a slot's value.

A command is a msgpack array; fields are only ever appended, operations and conditions never change their number:

    [PUT,           session, seq, acked, key, value, lease]              lease: that the key is attached to, or 0
    [DELETE,        session, seq, acked, key]
    [CAS,           session, seq, acked, key, value, condition, operand]
    [OPEN_SESSION,  0, 0, 0]
    [CLOSE_SESSION, session, seq, acked]
    [op,            session, seq, acked, argument, ...]                  any other of the `operations` on keys
    [GRANT,         session, seq, acked, ttl_ms]
    [GRANT_WITH,    session, seq, acked, ttl_ms, lease, options]         lease: its number, or 0 for the next free one
    [FIRST_REVISION, 0, 0, 0]
    [KEEP_ALIVE,    0, 0, 0, [lease, ...]]
    [REVOKE,        session, seq, acked, lease]
    [EXTEND,        0, 0, 0]                                             a new leader's own: no client may send it
    [COMPACT,       session, seq, acked, revision]
    [RESUME,        0, 0, 0, slot, elapsed_ms]                           the same, from the version on that knows it
    [MEMBERS,       0, 0, 0, follows, phase2, [[node, part, address, incarnation], ...]]       as in `members`; also a
                                                                         leader's own, once all members know it
    [GOVERN,        session, seq, acked, action]                         users and roles: as in `rights`
    [ON_BEHALF,     0, 0, 0, user, command]                              a command of a client, and who that is: only
                                                                         nodes say so

session: as `open_session` answered it. seq: the client's number of the write in its session, from 1, the same on
every retry. acked: the client settled all its writes up to this number, so their replies may be forgotten (P25).
A lease is kept alive without a session: to renew it twice is harmless, so no reply has to be kept, and one command
can renew the leases of many clients.

A batch is `[BATCH_FORMAT, elapsed_ms, [command, ...]]`, its commands opaque bytes; b"" is the no-op. One with commands
that not every version knows is `[NEWER_FORMAT, elapsed_ms, [command, ...], [feature, ...]]`, and names what it takes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta
from msgspec.msgpack import Decoder

from paxoskv.kv.limits import ITEMS_MAX, KvLimits
from paxoskv.kv.members import Member, check_members
from paxoskv.kv.operations import (
    DELETE as DELETE,
    ETCD,
    LEASE_MAX,
    NUMBER_MAX as NUMBER_MAX,
    OPERATIONS,
    PUT as PUT,
    TXN,
    BadCommand as BadCommand,
    CommandTooLarge as CommandTooLarge,
    Operation,
    check_arguments,
    check_number,
    check_size,
    check_transaction,
)
from paxoskv.kv.records import is_deadline
from paxoskv.kv.rights import NAME_CHARS_MAX, Action, check_action, is_name
from paxoskv.packing import pack
from paxoskv.untrusted import shown, unpack

CAS: Final = 3
OPEN_SESSION: Final = 4
CLOSE_SESSION: Final = 5
GRANT: Final = 11
KEEP_ALIVE: Final = 12
REVOKE: Final = 13
EXTEND: Final = 14
COMPACT: Final = 15
RESUME: Final = 18
MEMBERS: Final = 19
GRANT_WITH: Final = 21
FIRST_REVISION: Final = 22
GOVERN: Final = 40
ON_BEHALF: Final = 41

SHARED = 1
"""Of GRANT_WITH: the lease has no owner, and holds up to BULK_KEYS_MAX keys."""

EXPECT_VALUE = 0
"""The key exists and holds exactly the operand, bytes."""
ABSENT = 1
"""The key does not exist; the operand is nil."""
REVISION = 2
"""The key exists and was last modified at the operand, a revision: safe where values may come back (P28)."""

BATCH_FORMAT = 1
NEWER_FORMAT = 2
ATTRIBUTION_BYTES_MAX = 4 * NAME_CHARS_MAX + 32
"""What it takes at most to say whose a command is."""


class Form(NamedTuple):
    """What a command looks like. name: in words. arguments: how many follow the first four fields.

    feature: what every member has to understand before it may stand in the log; see `operations`.
    """

    name: str
    arguments: int
    has_session: bool = True
    feature: str = ""


FORMS: Final[dict[int, Form]] = {
    **{
        op: Form(shape.name, len(shape.arguments), feature=shape.feature)
        for op, shape in OPERATIONS.items()
        if shape.is_command
    },
    CAS: Form("cas", 4),
    OPEN_SESSION: Form("open session", 0, has_session=False),
    CLOSE_SESSION: Form("close session", 0),
    TXN: Form("transaction", 3),
    GRANT: Form("grant", 1),
    GRANT_WITH: Form("grant with options", 3, feature=ETCD),
    FIRST_REVISION: Form("first revision", 0, has_session=False, feature=ETCD),
    KEEP_ALIVE: Form("keep alive", 1, has_session=False),
    REVOKE: Form("revoke", 1),
    EXTEND: Form("extend all leases", 0, has_session=False),
    COMPACT: Form("compact", 1),
    RESUME: Form("resume", 2, has_session=False),
    MEMBERS: Form("change members", 3, has_session=False),
    GOVERN: Form("govern", 1),
    ON_BEHALF: Form("on behalf of", 2, has_session=False),
}
"""Every command there is: whoever adds one begins here, or in `operations` if it is about keys."""

CARRIED_OUT: Final = (TXN, *(op for op in OPERATIONS if op in FORMS and op not in (PUT, DELETE)))
"""Commands that `execution` carries out as operations. A put, a delete and a cas are so frequent that they go ahead."""

_FIELD_COUNTS = {op: 4 + form.arguments for op, form in FORMS.items()}
_WITHOUT_SESSION = [op for op, form in FORMS.items() if not form.has_session]
_Number = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
_Positive = Annotated[int, Meta(ge=1, le=NUMBER_MAX)]
_PUT_HEAD = pack((PUT, *[0] * 6))[:2]
_BATCH_HEAD = pack((BATCH_FORMAT, 0, ()))[:2]
_NEWER_HEAD = pack((NEWER_FORMAT, 0, (), ()))[:2]
_read_batch = Decoder(tuple[int, _Number, tuple[bytes, ...]]).decode
_read_newer = Decoder(tuple[int, _Number, tuple[bytes, ...], tuple[str, ...]]).decode
_read_put = Decoder(
    tuple[int, _Positive, _Positive, _Number, Annotated[bytes, Meta(min_length=1)], bytes, _Number]
).decode
_NUMBERS = {GRANT: ("time to live in ms", 1), COMPACT: ("revision", 0)}


Fields = tuple[Any, ...]
"""A decoded command."""


class Attributed(Fields):
    """The same, with the user whose command it is."""

    user: str


def user_of(fields: Fields) -> str | None:
    """Return whose command it is, None if nobody has said."""
    return fields.user if isinstance(fields, Attributed) else None


class BadBatch(ValueError):
    """A chosen value that this version cannot read: a newer one wrote it, or it is damaged. The node has to stop."""


class UnknownCommand(BadBatch):
    """The same for one command of a batch; to skip it would make this replica another than the rest (P35)."""


class Batch(NamedTuple):
    """The value of one slot.

    elapsed_ms: how much log time passes before its commands are executed. features: what has to be understood for them.
    """

    elapsed_ms: int
    commands: tuple[bytes, ...]
    features: tuple[str, ...] = ()


class Decoded(NamedTuple):
    """A batch and the fields of its commands."""

    elapsed_ms: int
    commands: list[Fields]
    features: tuple[str, ...] = ()


NO_COMMANDS = Batch(0, ())
"""What the no-op, b"", stands for."""


# Encoding, for clients


def put(session: int, seq: int, acked: int, key: bytes, value: bytes, lease: int = 0) -> bytes:
    """Set `key` to `value`, attached to a lease or, with 0, to none."""
    return pack((PUT, session, seq, acked, key, value, lease))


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
    """Let every one of these leases live for its whole time again."""
    return pack((KEEP_ALIVE, 0, 0, 0, list(leases)))


def revoke(session: int, seq: int, acked: int, lease: int) -> bytes:
    """End a lease, and delete the keys that it holds."""
    return pack((REVOKE, session, seq, acked, lease))


def first_revision() -> bytes:
    """Move a store at revision 0 to revision 1, where etcd begins."""
    return pack((FIRST_REVISION, 0, 0, 0))


def extend() -> bytes:
    """Let every lease live for its whole time again: a new leader's first command (P18)."""
    return pack((EXTEND, 0, 0, 0))


def resume(slot: int, elapsed_ms: int) -> bytes:
    """Go on where the leader before has ended: a new leader's first command.

    The log had stood still after its last batch, in `slot`, for so many ms, which pass now; not if anything else was
    put into it since, as time would count twice. Every lease keeps what is left of its time, and enough for its holder
    to find the new leader.
    """
    return pack((RESUME, 0, 0, 0, slot, elapsed_ms))


def compact(session: int, seq: int, acked: int, revision: int) -> bytes:
    """Forget the history up to `revision`."""
    return pack((COMPACT, session, seq, acked, revision))


def change_members(follows: int, phase2: int, members: Iterable[Member]) -> bytes:
    """Make these the members, in ascending order; void unless the last change was that in slot `follows`."""
    return pack((MEMBERS, 0, 0, 0, follows, phase2, list(members)))


def govern(session: int, seq: int, acked: int, action: Action) -> bytes:
    """Change users or roles: see `paxoskv.kv.rights`."""
    return pack((GOVERN, session, seq, acked, action))


def on_behalf(user: str, command: bytes, fields: Fields) -> tuple[bytes, Fields]:
    """Return a checked command, and its fields, as that of `user`. Raises: BadCommand, if nobody can be called so."""
    _check_user(user)
    return pack((ON_BEHALF, 0, 0, 0, user, command)), _attributed(user, fields)


def _attributed(user: str, fields: Fields) -> Attributed:
    attributed = Attributed(fields)
    attributed.user = user
    return attributed


# Checking, before a command is proposed, and decoding, when it was chosen


def check(command: bytes, limits: KvLimits, is_forwarded: bool = False) -> Fields:
    """Let a command of a client through to the log; return its fields.

    is_forwarded: a node has passed it on, which may say whose it is.
    Raises: BadCommand, or CommandTooLarge for a key or a value beyond `limits`; never anything else (H1, H3).
    """
    fields = decode_command(command)
    if type(fields) is Attributed:
        if not is_forwarded:
            raise BadCommand("only nodes say whose command it is")
        _check_user(fields.user)
    if fields[0] > CLOSE_SESSION:
        _check_limits(command, fields, limits)
    elif len(fields) > 4 and not len(command) <= limits.key_bytes_max <= limits.value_bytes_max:
        _check_lengths(fields, limits)  # what stands in a short command is short
    return fields


def _check_user(user: str) -> None:
    if not is_name(user):
        raise BadCommand(f"a user has a name of 1 to {NAME_CHARS_MAX} characters, not {len(user)}")


def _check_lengths(fields: Fields, limits: KvLimits) -> None:
    """Check the key of a put, a delete or a cas, and its values."""
    if len(fields[4]) > limits.key_bytes_max:
        raise CommandTooLarge(f"the key has {len(fields[4])} bytes: at most {limits.key_bytes_max} are allowed")
    if fields[0] == DELETE:
        return
    if len(fields[5]) > limits.value_bytes_max:
        raise _value_too_large("value", fields[5], limits)
    if fields[0] == CAS and fields[6] == EXPECT_VALUE and len(fields[7]) > limits.value_bytes_max:
        raise _value_too_large("expected value", fields[7], limits)


def _check_limits(command: bytes, fields: Fields, limits: KvLimits) -> None:
    """Check the size of everything but a put, a delete and a cas, and who may send it."""
    op = fields[0]
    envelope = ATTRIBUTION_BYTES_MAX if type(fields) is Attributed else 0
    if len(command) > limits.command_bytes_max + envelope:
        raise CommandTooLarge(f"the command has {len(command)} bytes: at most {limits.command_bytes_max} are allowed")
    if op in CARRIED_OUT:
        check_size((op, *fields[4:]), limits, len(command))
    if op in (EXTEND, RESUME):
        raise BadCommand("only a new leader extends all leases: keep alive those that are yours")
    if op == MEMBERS:
        raise BadCommand("only a leader changes members: ask it to")
    if op in (GRANT, GRANT_WITH) and not limits.lease_ttl_ms_min <= fields[4] <= limits.lease_ttl_ms_max:
        least, most = limits.lease_ttl_ms_min, limits.lease_ttl_ms_max
        raise BadCommand(f"a lease lives for {least} to {most} ms, not {fields[4]}")
    if op == KEEP_ALIVE and len(fields[4]) > limits.keep_alive_leases_max:
        raise CommandTooLarge(f"{len(fields[4])} leases at once: at most {limits.keep_alive_leases_max} are allowed")


def decode_command(command: bytes, is_within: bool = False) -> Fields:
    """Return the fields of a command, every one of the type and range that its operation demands.

    is_within: it stands in another one, which says whose it is. Raises: BadCommand.
    """
    if command[:2] == _PUT_HEAD:  # as nearly always: this takes a quarter of the time
        try:
            put: Fields = _read_put(command)
            if put[3] < put[2]:
                return put
        except ValueError:
            pass  # what is wrong with it is told below
    try:
        fields = unpack(command, ITEMS_MAX)
    except ValueError as error:
        raise BadCommand(f"a command is one msgpack array of at most {ITEMS_MAX} items: {error}") from None
    if len(fields) < 4:
        raise BadCommand(f"a command is an array of at least 4 items, not {shown(fields)}")
    op, session, seq, acked = fields[:4]
    if not (type(op) is type(session) is type(seq) is type(acked) is int):
        raise BadCommand(f"operation, session, seq and acked are numbers, not {', '.join(map(shown, fields[:4]))}")
    if op not in _FIELD_COUNTS:
        raise BadCommand(f"unknown operation {op}: a newer version may know it")
    if _FIELD_COUNTS[op] != len(fields):
        raise BadCommand(f"operation {op} has {_FIELD_COUNTS[op]} fields, not {len(fields)}")
    if not session and op in _WITHOUT_SESSION:
        if seq or acked:
            raise BadCommand(f"seq and acked of operation {op} are 0, not {seq}, {acked}")
    elif not (0 < session <= NUMBER_MAX and 0 <= acked < seq <= NUMBER_MAX):
        raise BadCommand(
            f"session {session}, seq {seq}, acked {acked}: a write needs 0 <= acked < seq and a session, below 2**63"
        )
    elif op <= CAS:
        _check_arguments(op, fields)
        return fields
    elif op in _WITHOUT_SESSION:
        raise BadCommand(f"operation {op} has no session: session, seq and acked are 0, not {session}, {seq}, {acked}")
    if op == ON_BEHALF:
        return _unwrapped(fields, is_within)
    if op > CLOSE_SESSION:
        _check_fields(fields)
    return fields


def _unwrapped(fields: Fields, is_within: bool) -> Fields:
    """Return the fields of the command that stands in another one.

    The name may be of any length, though the gate does not let such ones pass: earlier versions did, and their leaders
    have applied those commands. There is no user of such a name, so it has no rights.
    """
    user, command = fields[4:]
    if is_within or type(user) is not str or type(command) is not bytes:
        raise BadCommand(f"a command on behalf of somebody names a user, and is none within: {shown(fields)}")
    own = decode_command(command, is_within=True)
    if own[0] in (EXTEND, RESUME, MEMBERS):
        raise BadCommand(f"operation {own[0]} is a leader's own, and of no user")
    return _attributed(user, own)


def _check_arguments(op: int, fields: Fields) -> None:
    """Check what follows the first four fields of a put, a delete or a cas."""
    key = fields[4]
    if type(key) is not bytes or not key:
        raise BadCommand("the key is empty" if key == b"" else f"the key is bytes, not {shown(key)}")
    if op == DELETE:
        return
    if type(fields[5]) is not bytes:
        raise BadCommand(f"the value is bytes, not {shown(fields[5])}")
    if op == CAS:
        _check_condition(fields[6], fields[7])
    elif type(fields[6]) is not int or not 0 <= fields[6] <= NUMBER_MAX:
        raise BadCommand(f"the lease is a number from 0 to 2**63 - 1, not {shown(fields[6])}")


def _check_fields(fields: Fields) -> None:
    """Let every argument of a command through whose header and field count are right. Raises: BadCommand."""
    op = fields[0]
    if op == TXN:
        check_transaction(fields[4:])
    elif op in CARRIED_OUT:
        check_arguments(op, fields[4:])
    elif op in _NUMBERS:
        name, least = _NUMBERS[op]
        check_number(name, fields[4], least)
    elif op in (KEEP_ALIVE, REVOKE):
        _check_leases(fields[4] if op == KEEP_ALIVE else fields[4:])
    elif op == GRANT_WITH:
        check_number("time to live in ms", fields[4], 1)
        check_number("lease", fields[5], 0, LEASE_MAX)
        check_number("options", fields[6], 0, SHARED)
        if is_deadline(fields[5]):
            raise BadCommand(f"lease {fields[5]} is reserved for keys that expire by themselves: choose another number")
    elif op == GOVERN:
        check_action(fields[4])
    elif op == RESUME:
        check_number("slot", fields[4], 0)
        check_number("elapsed time in ms", fields[5], 0)
    elif op == MEMBERS:
        check_number("slot of the change before", fields[4], 0)
        check_members(*fields[5:])


def _check_leases(leases: Any) -> None:
    if type(leases) is not tuple:
        raise BadCommand(f"the leases to keep alive are an array, not {shown(leases)}")
    if not leases:
        raise BadCommand("no lease to keep alive was named")
    for lease in leases:
        check_number("lease", lease, 1, LEASE_MAX)


def _check_condition(condition: Any, operand: Any) -> None:
    if type(condition) is not int or not EXPECT_VALUE <= condition <= REVISION:
        raise BadCommand(f"unknown condition {shown(condition)}: it is 0 (value), 1 (absent) or 2 (revision)")
    if condition == EXPECT_VALUE and type(operand) is not bytes:
        raise BadCommand(f"the expected value is bytes, not {shown(operand)}")
    if condition == ABSENT and operand is not None:
        raise BadCommand(f"the condition absent has the operand nil, not {shown(operand)}")
    if condition == REVISION and not (type(operand) is int and 0 <= operand <= NUMBER_MAX):
        raise BadCommand(f"the expected revision is a number from 0 to 2**63 - 1, not {shown(operand)}")


def _value_too_large(what: str, value: bytes, limits: KvLimits) -> CommandTooLarge:
    return CommandTooLarge(f"the {what} has {len(value)} bytes: at most {limits.value_bytes_max} are allowed")


def encode_batch(elapsed_ms: int, commands: Sequence[bytes], features: Sequence[str] = ()) -> bytes:
    """Return the value of a slot. Without commands it only advances log time, by `elapsed_ms`."""
    assert elapsed_ms >= 0, f"log time never goes back: {elapsed_ms} ms"
    if features:
        return pack((NEWER_FORMAT, elapsed_ms, commands, features))
    return pack((BATCH_FORMAT, elapsed_ms, commands))


def decode_batch(value: bytes) -> Batch:
    """Return the batch in a chosen value; its commands are not looked into. Raises: BadBatch."""
    if not value:
        return NO_COMMANDS
    head = value[:2]
    if head not in (_BATCH_HEAD, _NEWER_HEAD):
        raise BadBatch(
            f"a chosen value of {len(value)} bytes is no batch of format {BATCH_FORMAT} or {NEWER_FORMAT}: a newer "
            "version wrote it, or it is damaged"
        )
    try:
        return Batch(*(_read_batch if head == _BATCH_HEAD else _read_newer)(value)[1:])
    except ValueError as error:
        raise BadBatch(f"a chosen value of {len(value)} bytes is no batch, it is damaged: {error}") from None

"""What a transaction is made of: compares and operations, plain tuples that travel as they are.

An operation is `(op, argument, ...)`, its number and arguments those of the command of the same name:

    (PUT, key, value, lease)                        None
    (DELETE, key)                                   deleted: 0 or 1
    (DELETE_RANGE, start, end, limit, options)      (deleted, more, records)
    (INCR, key, delta)                              number
    (APPEND, key, suffix)                           length
    (PUT_WITH, key, value, lease, options)          (written, record)    record: the previous one, if asked or failed
    (GET, key)                                      record or None       only in transactions
    (RANGE, start, end, limit, options)             (count, more, records)   only in transactions
    (RANGE_WITH, start, end, limit, options, order, modified_min, modified_max, created_min, created_max)
                                                    (total, more, records)   only in transactions
    (TXN, compares, then, otherwise)                (succeeded, results)

On the right is the result that the reply of the transaction holds for it; records are `((key, record), ...)`.

A compare is `(target, relation, start, end, operand)`: end None compares the key `start`, otherwise all keys of
start <= key < end (b"": the end of all keys), each of which has to hold; an interval without keys counts as one
absent key. Of an absent key all numbers are 0, and no compare on a value holds, NOT_EQUAL neither. ABSENT with
EQUAL: no key exists there; with NOT_EQUAL: one does; its operand is None.

How to add an operation:

1. Give it a number that no operation and no command ever had, and a line in OPERATIONS. `feature` is a new name: until
   all members run a version that knows this name, the operation is refused, so that an upgrade ends no node (P35).
2. Write what it does in `paxoskv.kv.execution`. Once released, that never changes: logs keep the operation for ever.
3. Run `tests/kv/test_operations.py`. It names the other places that have to know the operation.

An option of an operation that exists needs a name in `newer_options`, a target of a compare one in NEWER_TARGETS, and a
command that is no operation on keys one in `paxoskv.kv.commands.FORMS`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from paxoskv.kv.limits import DEPTH_MAX, KvLimits
from paxoskv.untrusted import shown

Operation = tuple[Any, ...]
Compare = tuple[int, int, bytes, bytes | None, Any]

PUT: Final = 1
DELETE: Final = 2
TXN: Final = 6
DELETE_RANGE: Final = 7
INCR: Final = 8
APPEND: Final = 9
PUT_WITH: Final = 10
GET: Final = 16
RANGE: Final = 17
RANGE_WITH: Final = 20

VALUE, VERSION, CREATED, MODIFIED, LEASE, ABSENT = range(6)
EQUAL, NOT_EQUAL, LESS, GREATER = range(4)

PREVIOUS = 1
"""Of PUT_WITH and DELETE_RANGE: return what was there."""
KEEP_LEASE = 2
"""Of PUT_WITH: the key keeps the lease it has."""
IF_ABSENT = 4
IF_PRESENT = 8
"""Of PUT_WITH: write only if the key does not, or does exist."""
EXPIRES = 16
"""Of PUT_WITH: the key expires by itself; the field of the lease is its time to live in ms."""
KEEP_VALUE = 32
"""Of PUT_WITH, with IF_PRESENT or MUST_EXIST: the key keeps the value it has, and the field is empty."""
MUST_EXIST = 64
"""Of PUT_WITH: if the key is absent, the whole command is refused."""
BULK = 2
"""Of DELETE_RANGE: it may delete up to BULK_KEYS_MAX keys."""

DESCENDING = 1
KEYS_ONLY = 2
COUNT_ONLY = 4
"""Of RANGE."""
BY_KEY, BY_VERSION, BY_CREATED, BY_MODIFIED, BY_VALUE = range(5)

NUMBER_MAX = (1 << 63) - 1
LEASE_MAX = (1 << 64) - 1
"""Leases above NUMBER_MAX need the feature ETCD, and a plain PUT cannot name them."""
TTL_MS_MAX = 100 * 366 * 86_400_000
"""Of a key that expires by itself: a century, which leaves log time its room."""

EXPIRING = "expiring keys"
"""What members have to understand for it."""
ETCD = "the operations of etcd"
"""The feature for sorted ranges, chosen and shared leases, and all else that the etcd API needs in the log."""

NEVER = 0
ALWAYS = -1
"""Whether the answer to an operation tells what was there, in the place of the options with which it does."""


class Shape(NamedTuple):
    """What there is to know of an operation, but for what it does.

    name: in words; where it is one, clients, command line and simulator call it so. arguments: their names, which say
    how each is checked. options_max: with all bits set. is_command: writes, and so may stand in the log alone, not only
    in transactions. tells: the options with which its answer tells what was there, so that it takes the right to read
    as well. grows: adds its value to the one that is there, and is answered with the size of both. summary: of the verb
    of that name on the command line, if this operation is all of it. feature: what every member has to understand
    before it may stand in the log. newer_options: the same for options that are younger than the operation, by option.
    """

    name: str
    arguments: tuple[str, ...]
    options_max: int = 0
    is_command: bool = True
    tells: int = ALWAYS
    grows: bool = False
    summary: str = ""
    feature: str = ""
    newer_options: Mapping[int, str] = MappingProxyType({})

    @property
    def is_on_interval(self) -> bool:
        """Whether it is about all keys between two bounds, not about one."""
        return self.arguments[0] == "start"


OPERATIONS: Final[dict[int, Shape]] = {
    PUT: Shape("put", ("key", "value", "lease"), tells=NEVER),
    DELETE: Shape("delete", ("key",), tells=NEVER),
    DELETE_RANGE: Shape(
        "delete range",
        ("start", "end", "limit", "options"),
        PREVIOUS | BULK,
        tells=PREVIOUS,
        newer_options={BULK: ETCD},
    ),
    INCR: Shape("incr", ("key", "delta"), summary="Add to a number."),
    APPEND: Shape("append", ("key", "value"), tells=NEVER, grows=True, summary="Add text to the end of a value."),
    PUT_WITH: Shape(
        "put with options",
        ("key", "value", "lease", "options"),
        127,
        tells=PREVIOUS | IF_ABSENT | IF_PRESENT,
        newer_options={EXPIRES: EXPIRING, KEEP_VALUE: EXPIRING, MUST_EXIST: ETCD},
    ),
    GET: Shape("get", ("key",), is_command=False),
    RANGE: Shape("range", ("start", "end", "limit", "options"), 7, is_command=False),
    RANGE_WITH: Shape(
        "sorted range",
        ("start", "end", "limit", "options", "order", *["revision"] * 4),
        7,
        is_command=False,
        feature=ETCD,
    ),
}
"""Every operation on keys, transactions aside. The first release has all that name no feature."""

NEWER_TARGETS: Final[dict[int, str]] = {}
"""What every member has to understand before a compare with such a target may stand in the log."""

GROWING: Final = tuple(op for op, shape in OPERATIONS.items() if shape.grows)


# What is wrong with one


class BadCommand(ValueError):
    """A command that must not enter the log: its sender is wrong. The message says what."""


class CommandTooLarge(BadCommand):
    """A key, a value or the whole command exceeds its limit."""


# What members have to understand


def features_of(operation: Operation) -> Iterator[str]:
    """Yield what every member has to understand before an operation, and all that is nested in it, may be applied."""
    if operation[0] == TXN:
        _, compares, then, otherwise = operation
        yield from (NEWER_TARGETS[target] for target, *_ in compares if target in NEWER_TARGETS)
        yield from (ETCD for one in compares if one[0] == LEASE and one[4] > NUMBER_MAX)
        for one in (*then, *otherwise):
            yield from features_of(one)
        return
    shape = OPERATIONS[operation[0]]
    if operation[0] == PUT_WITH and operation[3] > NUMBER_MAX:
        yield ETCD
    if shape.feature:
        yield shape.feature
    yield from (feature for option, feature in shape.newer_options.items() if argument(operation, "options") & option)


def argument(operation: Operation, name: str) -> Any:
    """Return an argument of an operation, no transaction, by its name; 0 if it has none of that name."""
    names = OPERATIONS[operation[0]].arguments
    return operation[1 + names.index(name)] if name in names else 0


# Making them, for clients


def put(key: bytes, value: bytes, lease: int = 0) -> Operation:
    """Set `key` to `value`, attached to a lease or, with 0, to none."""
    return (PUT, key, value, lease) if lease <= NUMBER_MAX else (PUT_WITH, key, value, lease, 0)


def delete(key: bytes) -> Operation:
    """Remove `key`, if it exists."""
    return DELETE, key


def delete_range(start: bytes, end: bytes, limit: int = 0, options: int = 0) -> Operation:
    """Remove the keys of `start` <= key < `end`: all of them (limit 0) or the first `limit`."""
    return DELETE_RANGE, start, end, limit, options


def incr(key: bytes, delta: int) -> Operation:
    """Add `delta` to the number that `key` holds."""
    return INCR, key, delta


def append(key: bytes, suffix: bytes) -> Operation:
    """Add `suffix` to the end of what `key` holds."""
    return APPEND, key, suffix


def put_with(key: bytes, value: bytes, lease: int = 0, options: int = 0) -> Operation:
    """Set `key` to `value` under `options`: PREVIOUS, KEEP_LEASE, IF_ABSENT, IF_PRESENT, EXPIRES, KEEP_VALUE."""
    return PUT_WITH, key, value, lease, options


def get(key: bytes) -> Operation:
    """Read `key`."""
    return GET, key


def read_range(start: bytes, end: bytes, limit: int = 0, options: int = 0) -> Operation:
    """Read the keys of `start` <= key < `end`, at most `limit` (0: as many as the reply may hold)."""
    return RANGE, start, end, limit, options


def txn(compares: Sequence[Compare], then: Sequence[Operation], otherwise: Sequence[Operation] = ()) -> Operation:
    """Carry out `then` if every compare holds, else `otherwise`."""
    return TXN, tuple(compares), tuple(then), tuple(otherwise)


def compare(target: int, relation: int, start: bytes, operand: Any, end: bytes | None = None) -> Compare:
    """Compare a field of the key `start`, or with `end` of all keys of an interval, with an operand."""
    return target, relation, start, end, operand


# Checking their shape: what is let through can be executed by every version that knows the operations


def _check_operation(operation: Any, depth: int) -> None:
    """Let an operation through whose every field has the type and range that it demands. Raises: BadCommand."""
    if type(operation) is not tuple or not operation or type(operation[0]) is not int:
        raise BadCommand(f"an operation is an array that begins with its number, not {shown(operation)}")
    op = operation[0]
    if op == TXN:
        check_transaction(operation[1:], depth)
    elif op in OPERATIONS:
        check_arguments(op, operation[1:])
    else:
        raise BadCommand(f"a transaction has no operation {op}: a newer version may know it")


def _is_put(operation: Any) -> bool:
    """Whether it is a put without a flaw: most operations are, and the long way costs ten times as much."""
    if type(operation) is not tuple or len(operation) != 4:
        return False
    op, key, value, lease = operation
    if type(op) is not int or op != PUT or type(lease) is not int:
        return False
    return bool(key) and type(key) is type(value) is bytes and 0 <= lease <= NUMBER_MAX


def check_arguments(op: int, arguments: Sequence[Any]) -> None:
    """Let the arguments of an operation through, a transaction aside. Raises: BadCommand."""
    shape = OPERATIONS[op]
    if len(arguments) != len(shape.arguments):
        raise BadCommand(f"operation {op} has the arguments {', '.join(shape.arguments)}, not {len(arguments)} of them")
    for name, one in zip(shape.arguments, arguments, strict=True):
        _CHECKS[name](one)
    if shape.options_max and (options := argument((op, *arguments), "options")) > shape.options_max:
        raise BadCommand(f"unknown options {options} of operation {op}: a newer version may know them")
    if op == PUT_WITH:
        _check_put_options(*arguments[1:])
    elif op == PUT:
        check_number("lease", arguments[2])


def check_number(name: str, raw: Any, least: int = 0, most: int = NUMBER_MAX) -> None:
    """Check that a number lies within bounds. Raises: BadCommand."""
    if type(raw) is not int or not least <= raw <= most:
        raise BadCommand(f"the {name} is a number from {least} to {most}, not {shown(raw)}")


def check_transaction(arguments: Sequence[Any], depth: int = 1) -> None:
    """Let compares and operations through, and those of transactions nested in it. Raises: BadCommand."""
    if depth > DEPTH_MAX:
        raise BadCommand(f"more than {DEPTH_MAX} transactions are nested in one another")
    if len(arguments) != 3 or not type(arguments[0]) is type(arguments[1]) is type(arguments[2]) is tuple:
        raise BadCommand(f"a transaction is compares, then, otherwise, each an array, not {shown(arguments)}")
    compares, then, otherwise = arguments
    for one in compares:
        _check_compare(one)
    for operation in (*then, *otherwise):
        if not _is_put(operation):
            _check_operation(operation, depth + 1)


def _check_compare(raw: Any) -> None:
    if type(raw) is not tuple or len(raw) != 5:
        raise BadCommand(f"a compare is target, relation, start, end and operand, not {shown(raw)}")
    target, relation, start, end, operand = raw
    if type(target) is not int or not VALUE <= target <= ABSENT:
        raise BadCommand(f"unknown target of a compare {shown(target)}: it is from 0 (value) to 5 (absent)")
    if type(relation) is not int or not EQUAL <= relation <= (GREATER if target != ABSENT else NOT_EQUAL):
        raise BadCommand(f"unknown relation {shown(relation)}: 0 (=), 1 (!=), 2 (<), 3 (>); absent knows the first two")
    if end is None:
        if not start or type(start) is not bytes:
            _check_key(start)
    else:
        _check_bytes("start of an interval", start)
        _check_bytes("end of an interval", end)
    if target == VALUE:
        _check_bytes("compared value", operand)
    elif target == ABSENT:
        if operand is not None:
            raise BadCommand(f"the target absent has the operand nil, not {shown(operand)}")
    elif type(operand) is not int or not 0 <= operand <= NUMBER_MAX:
        check_number("compared number", operand, 0, LEASE_MAX if target == LEASE else NUMBER_MAX)


def _check_key(raw: Any) -> None:
    if type(raw) is not bytes or not raw:
        raise BadCommand("the key is empty" if raw == b"" else f"the key is bytes, not {shown(raw)}")


def _check_bytes(name: str, raw: Any) -> None:
    if type(raw) is not bytes:
        raise BadCommand(f"the {name} is bytes, not {shown(raw)}")


def _check_delta(raw: Any) -> None:
    if type(raw) is not int or not -NUMBER_MAX - 1 <= raw <= NUMBER_MAX:
        raise BadCommand(f"the delta is a signed number of 64 bits, not {shown(raw)}")


def _check_put_options(value: bytes, lease: int, options: int) -> None:
    if options & KEEP_LEASE and options & EXPIRES:
        raise BadCommand("a key cannot keep the time or the lease that it has, and get a time to live: choose one")
    if options & KEEP_LEASE and lease:
        raise BadCommand(f"lease {lease} cannot be set and the present one kept: with KEEP_LEASE the field is 0")
    if options & IF_ABSENT and options & (IF_PRESENT | MUST_EXIST):
        raise BadCommand("no key is both absent and present: choose one of the conditions")
    if options & EXPIRES and not 0 < lease <= TTL_MS_MAX:
        raise BadCommand(f"a key lives for 1 to {TTL_MS_MAX} ms, not for {lease}")
    if options & KEEP_VALUE and (value or not options & (IF_PRESENT | MUST_EXIST)):
        raise BadCommand("only a key that is present keeps its value, and then none is given")


_CHECKS: dict[str, Callable[[Any], None]] = {
    "key": _check_key,
    "value": lambda raw: _check_bytes("value", raw),
    "start": lambda raw: _check_bytes("start", raw),
    "end": lambda raw: _check_bytes("end", raw),
    "lease": lambda raw: check_number("lease", raw, 0, LEASE_MAX),
    "order": lambda raw: check_number("order", raw, BY_KEY, BY_VALUE),
    "revision": lambda raw: check_number("revision", raw),
    "limit": lambda raw: check_number("limit", raw),
    "options": lambda raw: check_number("options", raw),
    "delta": _check_delta,
}


# Checking their size: what a client may bring into the log


def check_size(operation: Operation, limits: KvLimits, size_bytes: int) -> None:
    """Let a well-shaped operation through. Raises: CommandTooLarge, for a key, a value or a transaction.

    size_bytes: of the command that it came in. No part of it is longer, so that short ones need only be counted.
    """
    if size_bytes > min(limits.key_bytes_max, limits.value_bytes_max):
        _check_lengths(operation, limits)
    if operation[0] == TXN:
        counts = _count(operation, limits, 1)
        for what, count in zip(("operations", "compares"), counts, strict=True):
            if count > limits.txn_operations_max:
                raise CommandTooLarge(
                    f"the transaction has {count} {what}: at most {limits.txn_operations_max} are allowed"
                )


def _count(transaction: Operation, limits: KvLimits, depth: int) -> tuple[int, int]:
    """Return how many operations and compares a transaction runs at most, with those nested in it."""
    if depth > limits.txn_depth_max:
        raise CommandTooLarge(f"{depth} transactions are nested: at most {limits.txn_depth_max} are allowed")
    _, compares, then, otherwise = transaction
    most_operations = most_compares = 0
    for branch in (then, otherwise):
        nested = [_count(one, limits, depth + 1) for one in branch if one[0] == TXN]
        most_operations = max(most_operations, len(branch) + sum([count for count, _ in nested]))
        most_compares = max(most_compares, sum([count for _, count in nested]))
    return most_operations, len(compares) + most_compares


def _check_lengths(operation: Operation, limits: KvLimits) -> None:
    """Check every key and value of an operation, and of what is nested in it."""
    if operation[0] != TXN:
        for name, argument in zip(OPERATIONS[operation[0]].arguments, operation[1:], strict=True):
            if name in _BYTES_MAX:
                _check_length(name, argument, limits)
        return
    _, compares, then, otherwise = operation
    for target, _, start, end, operand in compares:
        _check_length("key" if end is None else "start", start, limits)
        _check_length("end", end or b"", limits)
        if target == VALUE:
            _check_length("value", operand, limits)
    for one in (*then, *otherwise):
        _check_lengths(one, limits)


def _check_length(name: str, argument: bytes, limits: KvLimits) -> None:
    limit, more = _BYTES_MAX[name]
    most: int = getattr(limits, limit) + more
    if len(argument) > most:
        raise CommandTooLarge(f"the {name} has {len(argument)} bytes: at most {most} are allowed")


_BYTES_MAX = {
    "key": ("key_bytes_max", 0),
    "start": ("key_bytes_max", 1),
    "end": ("key_bytes_max", 1),
    "value": ("value_bytes_max", 0),
}
"""Limit of each argument that is bytes. The key right after the longest one has one byte more."""

"""Every operation is declared completely, survives encoding, and is refused if it is invalid (H1, H3, P43)."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any, get_args

import msgpack
import pytest
from hypothesis import given, settings, strategies as st

from paxoskv import aio, sync
from paxoskv.cli.data.txn.operation_fields import OPERATIONS as FORMS
from paxoskv.client import ops as client_ops
from paxoskv.kv import commands, operations as ops
from paxoskv.kv.apply import execution
from paxoskv.kv.command_schema import OPERATIONS, Key, Operation, Step, register
from paxoskv.kv.commands import COMPACT, EXTEND, GRANT, KEEP_ALIVE, REVOKE, BadCommand
from paxoskv.kv.estimates.command_cost import WEIGHTY
from paxoskv.kv.estimates.memory_growth import GrowthEstimator
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import (
    ABSENT,
    GET,
    GREATER,
    INCR,
    LEASE,
    NOT_EQUAL,
    NUMBER_MAX,
    PUT_WITH,
    RANGE,
    TXN,
    VALUE,
    VERSION,
)
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import admit, as_tuple, decode_command
from paxoskv.verification.simulator.reference import model_operations, permissions
from tests.kv import logs
from tests.kv.driver import Driver
from tests.kv.strategies import anything, assert_refused_or_applied, headers, keys, packed, values

API_PAGE = Path(__file__).parents[2] / "docs" / "api.md"

bounds = st.binary(max_size=8)
numbers = st.integers(0, NUMBER_MAX)

compares = (
    st.builds(ops.compare, st.just(VALUE), st.integers(0, GREATER), keys, values, st.none() | bounds)
    | st.builds(ops.compare, st.integers(VERSION, LEASE), st.integers(0, GREATER), keys, numbers, st.none() | bounds)
    | st.builds(ops.compare, st.just(ABSENT), st.integers(0, NOT_EQUAL), keys, st.none(), st.none() | bounds)
)
singles = (
    st.builds(ops.put, keys, values, numbers)
    | st.builds(ops.delete, keys)
    | st.builds(ops.get, keys)
    | st.builds(ops.incr, keys, st.integers(-(2**63), NUMBER_MAX), st.sampled_from([0, 1, ops.TTL_MS_MAX]))
    | st.builds(ops.append, keys, values)
    | st.builds(ops.put_with, keys, values, st.just(0), st.sampled_from([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]))
    | st.builds(ops.delete_range, bounds, bounds, numbers, st.integers(0, 1))
    | st.builds(ops.read_range, bounds, bounds, numbers, st.integers(0, 7))
)


def test_every_operation_is_known_to_the_schema_the_model_the_clients_and_the_cli() -> None:
    steps = [kind for op, kind in OPERATIONS.items() if op not in (commands.CAS, TXN)]
    public = [kind for kind in steps if kind.op not in (PUT_WITH, ops.INCR_WITH) and kind.effect != "queue"]
    calls = [kind.name.replace(" ", "_") for kind in public]  # `Queue` has the calls for the operations on queues.
    lacking = {
        "Step in paxoskv/kv/command_schema.py": [one.name for one in steps if one not in get_args(Step)],
        "paxoskv/kv/apply/execution.py": [one.name for one in steps if one.op not in execution._OPERATIONS],
        "the simulator's model_operations.py": [one.name for one in steps if one.op not in model_operations.OPERATIONS],
        "paxoskv/client/ops.py": [name for name in calls if not hasattr(client_ops, name)],
        "paxoskv/client/calls/": [name for name in calls if not hasattr(aio.Store, name)],
        "paxoskv/sync/store.py": [name for name in calls if not hasattr(sync.Store, name)],
        "paxoskv/cli/data/txn/operation_fields.py": [name for name in calls if "_" not in name and name not in FORMS],
        "docs/api.md": [name for name in calls if f"{name}(" not in API_PAGE.read_text(encoding="utf-8")],
    }
    assert {path: names for path, names in lacking.items() if names} == {}


AS_QUICK_AS_A_PUT = (ops.PUT, ops.DELETE, GET, INCR, ops.INCR_WITH)
NEVER_GROW = (ops.DELETE, ops.DELETE_RANGE, ops.UNSCHEDULE)


def test_every_operation_is_in_the_random_logs_and_counts_toward_the_quota_and_the_time_of_a_slot() -> None:
    """The estimates count an unknown operation as free, and their tests see only what the random logs hold."""
    random, machine = Random(1), Machine(KvLimits())
    drawn = [logs.operation(random) for _ in range(500)] + [logs.queue_write(random, machine) for _ in range(100)]
    decoded = [decode_command(commands.write(1, 1, 0, one)) for one in drawn if OPERATIONS[one[0]].writes]
    growing = {one.op for one in decoded if GrowthEstimator(machine.store, machine.rights).of(one) > 0}
    steps = [kind for op, kind in OPERATIONS.items() if op != commands.CAS]
    lacking = {
        "tests/kv/logs.py": [one.name for one in steps if one.op not in {op for op, *_ in drawn}],
        "paxoskv/kv/estimates/memory_growth.py": [
            one.name for one in steps if one.writes and one.op not in (*growing, *NEVER_GROW)
        ],
        "paxoskv/kv/estimates/command_cost.py": [
            one.name for one in steps if one.op not in (*WEIGHTY, *AS_QUICK_AS_A_PUT)
        ],
    }
    assert {path: names for path, names in lacking.items() if names} == {}


def test_an_operation_without_an_effect_cannot_be_registered() -> None:
    class Unfinished(Operation, tag=251, kw_only=True):
        name = "unfinished"
        key: Key

    with pytest.raises(AssertionError, match="unfinished must declare its `effect` in"):
        register(Unfinished)


def random_steps() -> list[tuple[ops.Operation, Any]]:
    """Return operations of all kinds that a transaction can contain, each as it is sent and as it is decoded."""
    random = Random(1)
    drawn = [one for _ in range(500) if (one := logs.operation(random))[0] != TXN]
    return [(one, decode_command(commands.write(1, 1, 0, ops.txn([], [one]))).then[0]) for one in drawn]


def observed_effect(operation: ops.Operation, decoded: Any) -> str:
    """Run an operation on a key that holds a number, and name what happened to that key."""
    driver, key, before = Driver(), operation[1] or b"\0", b"1234"
    session = driver.one(commands.open_session())[3]
    driver.one(commands.put(session, 1, 0, key, before))
    driver.one(commands.write(session, 2, 0, ops.txn([], [operation])))
    record = driver.machine.store.get(key)
    if record is None:
        return "delete"
    if record[0] == before:
        return "read"
    if not hasattr(decoded, "value"):
        return "count" if record[0].isdigit() else "unknown"
    return "set" if record[0] == decoded.value else "extend"


def test_every_operation_has_the_effect_that_it_declares() -> None:
    observed: dict[type[Operation], set[str]] = {}
    for operation, decoded in random_steps():
        observed.setdefault(type(decoded), set()).add(observed_effect(operation, decoded))
    for kind, effects in observed.items():
        # A write looks like a read if it is refused, or if its condition fails.
        assert effects | {"read"} == {kind.effect, "read"}, (
            f"correct `effect` of {kind.name} in paxoskv/kv/command_schema.py"
        )


def test_the_schema_and_the_model_agree_on_the_permissions_that_an_operation_needs() -> None:
    random, machine = Random(1), Machine(KvLimits())
    on_queues = [logs.queue_write(random, machine) for _ in range(100)]
    for operation, decoded in random_steps() + [
        (one, decode_command(commands.write(1, 1, 0, one))) for one in on_queues
    ]:
        touched = permissions._touched(operation)
        in_model = {(access, start, start + b"\0" if end is None else end) for access, start, end in touched}
        assert set(decoded.needs()) == in_model, (
            f"{decoded.name} differs between paxoskv/kv/command_schema.py and the simulator's model_operations.py"
        )


def txns(inner: st.SearchStrategy[ops.Operation]) -> st.SearchStrategy[ops.Operation]:
    """Return transactions of these operations."""
    branches = st.lists(inner, max_size=3)
    return st.builds(ops.txn, st.lists(compares, max_size=3), branches, branches)


transactions = txns(singles | txns(singles | txns(singles)))
writes = transactions | singles.filter(lambda one: OPERATIONS[one[0]].writes)


@st.composite
def correct_requests(draw: st.DrawFn) -> bytes:
    """Any command of this module that a client may send."""
    header = draw(headers())
    choices = [
        commands.write(*header, draw(writes)),
        commands.grant(*header, draw(st.integers(500, 1000))),
        commands.keep_alive(draw(st.lists(st.integers(1, NUMBER_MAX), min_size=1, max_size=5))),
        commands.revoke(*header, draw(st.integers(1, NUMBER_MAX))),
        commands.compact(*header, draw(numbers)),
    ]
    return draw(st.sampled_from(choices))


@settings(deadline=None)
@given(headers(), writes, st.lists(st.integers(1, NUMBER_MAX), min_size=1, max_size=9), numbers)
def test_operations_survive_encoding_and_decoding(
    header: tuple[int, int, int], operation: ops.Operation, leases: list[int], number: int
) -> None:
    """Every operation, every number and byte string that is allowed."""
    assert as_tuple(decode_command(commands.write(*header, operation))) == (operation[0], *header, *operation[1:])
    assert as_tuple(decode_command(commands.keep_alive(leases))) == (KEEP_ALIVE, 0, 0, 0, tuple(leases))
    assert as_tuple(decode_command(commands.compact(*header, number))) == (COMPACT, *header, number)
    assert as_tuple(decode_command(commands.grant(*header, number or 1))) == (GRANT, *header, number or 1)
    assert as_tuple(decode_command(commands.revoke(*header, number or 1))) == (REVOKE, *header, number or 1)
    assert as_tuple(decode_command(commands.extend())) == (EXTEND, 0, 0, 0)


@settings(deadline=None)
@given(correct_requests())
def test_a_correct_request_passes_and_is_applied(command: bytes) -> None:
    """Up to the limits, included; whatever the state answers, it answers."""
    admit(command, KvLimits(key_bytes_max=8, value_bytes_max=16))
    assert len(Driver().one(command)) >= 3


@settings(deadline=None, max_examples=400)
@given(correct_requests(), st.integers(0, 7), anything)
def test_a_field_of_any_type_is_refused_or_applied(command: bytes, index: int, field: Any) -> None:
    """H1: nothing but BadCommand is raised."""
    fields = list(msgpack.unpackb(command))
    fields[index % len(fields)] = field
    assert_refused_or_applied(packed(*fields))


@settings(deadline=None, max_examples=400)
@given(transactions, anything, st.data())
def test_a_part_of_a_transaction_of_any_type_is_refused_or_applied(
    operation: ops.Operation, foreign: Any, data: st.DataObject
) -> None:
    """H1, at every depth."""

    def spoiled(part: Any) -> Any:
        if type(part) is not tuple or not part or data.draw(st.integers(0, 3)) == 0:
            return foreign
        place = data.draw(st.integers(0, len(part) - 1))
        return (*part[:place], spoiled(part[place]), *part[place + 1 :])

    arguments = spoiled(operation[1:])
    assert_refused_or_applied(packed(TXN, 1, 1, 0, *(arguments if type(arguments) is tuple else [arguments])))


@settings(deadline=None, max_examples=400)
@given(correct_requests(), st.data())
def test_a_changed_byte_is_refused_or_applied(command: bytes, data: st.DataObject) -> None:
    """H1: of a command that was correct."""
    damaged = bytearray(command)
    damaged[data.draw(st.integers(0, len(command) - 1))] ^= data.draw(st.integers(1, 255))
    assert_refused_or_applied(bytes(damaged))


def of_arguments(op: int, arguments: bytes) -> bytes:
    """A command whose arguments are these bytes, whatever they are."""
    session, count = (1, 3) if op == TXN else (0, 1)
    return bytes([0x94 + count, op, session, session, 0]) + arguments


@pytest.mark.parametrize(
    ("op", "arguments"),
    [
        (TXN, b""),
        (TXN, b"\x91" * 100_000),
        (TXN, b"\x90\x91\x94\x06" * 10_000),
        (TXN, b"\x90\x91\x94\x06" * 100 + b"\x90\x90\x90" + b"\x90" * 100),
        (TXN, b"\xdd\xff\xff\xff\xff" * 1000),
        (TXN, b"\xdc\x04\x00" * 2000),
        (KEEP_ALIVE, b"\xdf\xff\xff\xff\xff"),
        (KEEP_ALIVE, msgpack.packb({1: 2})),
        (KEEP_ALIVE, msgpack.packb([msgpack.ExtType(5, b"")])),
        (KEEP_ALIVE, msgpack.packb([])),
    ],
    ids=lambda part: f"{part[:6].hex()}x{len(part)}" if isinstance(part, bytes) else str(part),
)
def test_hostile_arguments_are_refused(op: int, arguments: bytes) -> None:
    """H3: nesting bombs, headers that promise gigabytes, maps, extension types."""
    with pytest.raises(BadCommand):
        admit(of_arguments(op, arguments), KvLimits())


@settings(deadline=None, max_examples=300)
@given(st.sampled_from([TXN, KEEP_ALIVE]), st.binary(max_size=64))
def test_garbage_for_arguments_is_refused_or_applied(op: int, arguments: bytes) -> None:
    """H1: some of it happens to be correct."""
    assert_refused_or_applied(of_arguments(op, arguments))


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ([[], [], None], "otherwise of transaction"),
        ([[(6, 0, b"k", None, 0)], [], []], "compares of transaction"),
        ([[(ABSENT, 2, b"k", None, None)], [], []], "only by = and !="),
        ([[(VALUE, 0, b"", None, b"")], [], []], "key of a compare is empty"),
        ([[(VALUE, 0, b"k", None, 5)], [], []], "cannot be compared with 5"),
        ([[(VERSION, 0, b"k", None, 2**63)], [], []], "cannot be compared"),
        ([[], [[3, b"k", b"v", 0, b"v"]], []], "unknown operation 3"),
        ([[], [[INCR, b"k", 2**63]], []], "delta of incr"),
        ([[], [[RANGE, b"", b"", 0, 1 << 15]], []], "options of range"),
        ([[], [[PUT_WITH, b"k", b"v", 7, 2]], []], "lease 7 cannot be set"),
        ([[], [[PUT_WITH, b"k", b"v", 0, 12]], []], "both absent and present"),
        ([[], [[TXN, [], [[GET, b""]], []]], []], "key of get"),
    ],
)
def test_a_wrong_part_of_a_transaction_is_named(arguments: list[Any], complaint: str) -> None:
    """The message says what is wrong, so that its reader can mend it."""
    with pytest.raises(BadCommand, match=complaint):
        admit(packed(TXN, 1, 1, 0, *arguments), KvLimits())


def test_more_items_than_a_decoder_accepts_are_refused() -> None:
    """H3: whatever the limits at the door; a wide transaction costs no more than its bytes."""
    wide = commands.write(1, 1, 0, ops.txn([], [ops.get(b"k")] * 1025))
    with pytest.raises(BadCommand, match="1024"):
        decode_command(wide)

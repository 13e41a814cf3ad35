"""What others bring is decoded and shown within bounds, and nothing that is legal today is refused (H1, H3)."""

from __future__ import annotations

import tracemalloc
from typing import Any

import msgpack
import pytest

from paxoskv.internal.untrusted_input import (
    DEPTH_MAX,
    PROSE_CHARS_MAX,
    SHORT_ITEMS_MAX,
    SHOWN_CHARS_MAX,
    prose,
    shown,
    unpack,
)
from paxoskv.kv import commands, operations
from paxoskv.kv.limits import DEPTH_MAX as TXN_DEPTH_MAX, ITEMS_MAX, KvLimits
from paxoskv.kv.operations import Operation, get, incr, put_with, read_range, txn
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import admit
from paxoskv.net import protocol


def nested(levels: int, inner: bytes = b"\x01", before: bytes = b"") -> bytes:
    """Arrays in one another; before: an item that stands before the next array in each of them."""
    head = bytes([0x91 + len(before)]) + before
    return head * levels + inner


@pytest.mark.parametrize("before", [b"", b"\x07"])
@pytest.mark.parametrize("extra", [b"", msgpack.packb(list(range(SHORT_ITEMS_MAX + 1)))])
def test_arrays_are_nested_as_deeply_as_allowed_and_no_deeper(before: bytes, extra: bytes) -> None:
    """With and without an array so long that it takes the second way."""
    deepest = DEPTH_MAX - bool(extra)
    unpack(nested(deepest, extra or b"\x01", before), 1000)
    for levels in (deepest + 1, 500, 1015, 1023, 1024, 5000):
        with pytest.raises(ValueError, match=f"more than {DEPTH_MAX} arrays are nested"):
            unpack(nested(levels, extra or b"\x01", before), 1000)


def test_maps_count_as_levels_too() -> None:
    with pytest.raises(ValueError, match="are nested"):
        unpack(b"\x91" + b"\x81\xa1a" * DEPTH_MAX + b"\x01", 100)


@pytest.mark.parametrize("header", [b"\xdd\x00\x00\xff\xff", b"\xdc\xff\xff", b"\xdf\x00\x00\xff\xff"])
def test_lengths_claimed_by_nested_headers_allocate_no_memory(header: bytes) -> None:
    """A frame of 64 KiB could reserve 65,535 items at each of 1,024 levels: half a gigabyte."""
    payload = b"\x91" + header * 900 + bytes(1 << 16)
    tracemalloc.start()
    try:
        with pytest.raises(ValueError, match=r"claim|map key"):
            unpack(payload, 1 << 16)
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()


# What is legal


def deepest(operation: Operation, depth: int = TXN_DEPTH_MAX) -> Operation:
    """`operation` in as many transactions as any version reads."""
    for _ in range(depth):
        operation = txn([], [operation])
    return operation


@pytest.mark.parametrize("operation", [read_range(b"", b""), put_with(b"k", b"v", options=1), get(b"k")])
def test_transactions_nested_to_the_limit_pass_with_their_answers(operation: Operation) -> None:
    """The command into the log, its reply out of the state machine, through both decoders."""
    limits = KvLimits(txn_depth_max=TXN_DEPTH_MAX)
    machine = Machine(limits)
    machine.apply(1, commands.encode_batch(0, [commands.open_session()]))
    machine.apply(2, commands.encode_batch(0, [commands.put(1, 1, 0, b"k", b"v")]))
    command = commands.write(1, 2, 1, deepest(operation))
    admit(command, limits)
    [reply] = machine.apply(3, commands.encode_batch(0, [command]))
    answer: tuple[Any, ...] = (7, protocol.OK, (1, 1), reply)
    assert protocol.decode(protocol.encode(*answer)) == answer
    with pytest.raises(commands.BadCommand, match=f"more than {TXN_DEPTH_MAX} transactions"):
        admit(commands.write(1, 3, 2, deepest(operation, TXN_DEPTH_MAX + 1)), limits)


def test_lists_pass_up_to_their_limits() -> None:
    limits = KvLimits(txn_operations_max=ITEMS_MAX, keep_alive_leases_max=ITEMS_MAX)
    for items in (SHORT_ITEMS_MAX, SHORT_ITEMS_MAX + 1, ITEMS_MAX):
        admit(commands.keep_alive(range(1, items + 1)), limits)
        admit(commands.write(1, 1, 0, txn([], [incr(b"k", 1)] * items)), limits)


@pytest.mark.parametrize("count", [129, ITEMS_MAX, ITEMS_MAX + 1, 70_000])
def test_a_list_of_any_length_is_refused_with_its_length_and_the_limit_of_the_node(count: int) -> None:
    limits, one = KvLimits(keep_alive_leases_max=100), incr(b"k", 1)
    absent = operations.compare(operations.ABSENT, operations.EQUAL, b"k", None)
    for words, command in (
        ("leases at once: at most 100", commands.keep_alive(range(1, count + 1))),
        ("operations: at most 128", commands.write(1, 1, 0, txn([], [one] * count))),
        ("operations: at most 128", commands.write(1, 1, 0, txn([absent], [one, one], [one] * count))),
        ("compares: at most 128", commands.write(1, 1, 0, txn([absent] * count, [one]))),
        ("compares: at most 128", commands.write(1, 1, 0, txn([], [one], [one, txn([absent] * count, [])]))),
    ):
        with pytest.raises(commands.CommandTooLarge, match=f"{count} {words} are allowed"):
            admit(command, limits)


# Shown


def bottomless(levels: int = 100_000) -> Any:
    """A list that no `repr` gets to the end of."""
    inner: Any = []
    for _ in range(levels):
        inner = [inner]
    return inner


@pytest.mark.parametrize(
    ("raw", "text"),
    [
        (7, "7"),
        (True, "True"),
        (None, "None"),
        (1.5, "1.5"),
        ("a\nb", r"'a\nb'"),
        (b"secret", "6 bytes"),
        ((1, 2), "an array of 2"),
        ({"a": 1}, "dict of length 1"),
        (object(), "object"),
        (1 << 20_000, "a number of 20001 bits"),
        ("x" * 1000, f"'{'x' * SHOWN_CHARS_MAX}'... of length 1000"),
    ],
    ids=lambda value: f"{value!r:.20}" if not isinstance(value, int) else "number",
)
def test_values_are_shown_in_a_short_readable_form(raw: Any, text: str) -> None:
    assert shown(raw) == text


def test_a_deeply_nested_value_is_shown_as_a_summary() -> None:
    assert shown(bottomless()) == "an array of 1"


def test_words_of_others_are_one_line_of_bounded_length() -> None:
    assert prose("not now: try node 2") == "not now: try node 2"
    assert prose("a\r\nb\x1b[2J") == r"a\x0d\x0ab\x1b[2J"
    assert len(prose("x" * 1_000_000)) < PROSE_CHARS_MAX + 50


def test_a_complete_array_with_one_item_too_many_is_refused():
    assert len(protocol.decode(msgpack.packb([0] * ITEMS_MAX), ITEMS_MAX)) == ITEMS_MAX
    with pytest.raises(protocol.ProtocolError):
        protocol.decode(msgpack.packb([0] * (ITEMS_MAX + 1)), ITEMS_MAX)

"""What the door lets into the log, and what it does not (H1, H3, H4)."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest
from hypothesis import example, given, settings, strategies as st

from paxoskv.kv import commands
from paxoskv.kv.commands import (
    ABSENT,
    CAS,
    CLOSE_SESSION,
    DELETE,
    EXPECT_VALUE,
    NUMBER_MAX,
    OPEN_SESSION,
    PUT,
    REVISION,
    BadCommand,
    CommandTooLarge,
)
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.validation import admit, as_tuple, decode_command
from tests.kv.strategies import LIMITS, anything, assert_refused_or_applied, headers, keys, packed, values

numbers = st.integers(0, NUMBER_MAX)


conditions = st.tuples(st.just(EXPECT_VALUE), values) | st.just((ABSENT, None)) | st.tuples(st.just(REVISION), numbers)


@st.composite
def correct_commands(draw: st.DrawFn) -> bytes:
    """Any operation that `LIMITS` allow."""
    header, key, value, condition = draw(headers()), draw(keys), draw(values), draw(conditions)
    choices = [
        commands.put(*header, key, value),
        commands.delete(*header, key),
        commands.cas(*header, key, value, *condition),
        commands.close_session(*header),
        commands.open_session(),
    ]
    return draw(st.sampled_from(choices))


@settings(deadline=None)
@given(headers(), keys, values, conditions)
def test_commands_survive_encoding_and_decoding(
    header: tuple[int, int, int], key: bytes, value: bytes, condition: tuple[int, Any]
) -> None:
    """Every operation, at every number and byte string that is allowed."""
    assert as_tuple(decode_command(commands.put(*header, key, value))) == (PUT, *header, key, value, 0)
    assert as_tuple(decode_command(commands.delete(*header, key))) == (DELETE, *header, key)
    assert as_tuple(decode_command(commands.cas(*header, key, value, *condition))) == (
        CAS,
        *header,
        key,
        value,
        *condition,
    )
    assert as_tuple(decode_command(commands.close_session(*header))) == (CLOSE_SESSION, *header)
    assert as_tuple(decode_command(commands.open_session())) == (OPEN_SESSION, 0, 0, 0)


@settings(deadline=None)
@given(correct_commands())
def test_a_correct_command_passes(command: bytes) -> None:
    """Up to the limits, included."""
    admit(command, LIMITS)


@settings(deadline=None, max_examples=500)
@given(st.binary(max_size=64))
@example(b"")
@example(b"\xc1")
@example(b"\x91" * 100_000)
@example(b"\xdd\xff\xff\xff\xff")
@example(b"\xdf\xff\xff\xff\xff")
@example(b"\xc6\xff\xff\xff\xff")
@example(b"\xa1\xff")
@example(b"\x81\x90\x01")
def test_garbage_raises_nothing_but_bad_command(garbage: bytes) -> None:
    """H1, H3: random bytes, nesting bombs, headers that promise gigabytes, invalid UTF-8."""
    with pytest.raises(BadCommand):
        admit(garbage, LIMITS)


@settings(deadline=None, max_examples=500)
@given(correct_commands(), st.integers(0, 7), anything)
def test_a_field_of_any_type_is_refused_or_applied(command: bytes, index: int, field: Any) -> None:
    """H1: nothing but BadCommand is raised."""
    fields = list(msgpack.unpackb(command))
    fields[index % len(fields)] = field
    assert_refused_or_applied(packed(*fields))


@settings(deadline=None, max_examples=500)
@given(correct_commands(), st.data())
def test_a_changed_byte_is_refused_or_applied(command: bytes, data: st.DataObject) -> None:
    """H1: of a command that was correct."""
    damaged = bytearray(command)
    damaged[data.draw(st.integers(0, len(command) - 1))] ^= data.draw(st.integers(1, 255))
    assert_refused_or_applied(bytes(damaged))


@settings(deadline=None)
@given(correct_commands(), st.binary(min_size=1, max_size=4))
def test_every_truncation_and_every_trailing_byte_is_refused(command: bytes, trailing: bytes) -> None:
    """A command is one array and nothing else."""
    for end in range(len(command)):
        with pytest.raises(BadCommand):
            admit(command[:end], LIMITS)
    with pytest.raises(BadCommand, match="trailing"):
        admit(command + trailing, LIMITS)


@pytest.mark.parametrize(
    ("fields", "complaint"),
    [
        ((), "invalid command"),
        ((16, 1, 1, 0, b"k"), "unknown operation 16.*newer"),
        ((True, 1, 1, 0, b"k", b"v", 0), "unknown operation True"),
        ((PUT, 0, 1, 0, b"k", b"v", 0), "session of put"),
        ((PUT, 1, NUMBER_MAX + 1, 0, b"k", b"v", 0), "seq of put"),
        ((PUT, 1, 5, 5, b"k", b"v", 0), "acked 5"),
        ((PUT, 1, 1, 0, b"k", b"v"), "invalid put.*length"),
        ((PUT, 1, 1, 0, b"k", b"v", 0, 0), "invalid put.*length"),
        ((PUT, 1, 1, 0, b"", b"v", 0), "key of put"),
        ((PUT, 1, 1, 0, b"k", "v", 0), "value of put"),
        ((PUT, 1, 1, 0, b"k", b"v", NUMBER_MAX + 1), "lease of put"),
        ((CAS, 1, 1, 0, b"k", b"v", 3, None), "condition of cas"),
        ((CAS, 1, 1, 0, b"k", b"v", EXPECT_VALUE, None), "cannot have the operand None"),
        ((OPEN_SESSION, 1, 1, 0), "session of open session"),
        ((commands.KEEP_ALIVE, 0, 0, 0, []), "leases of keep alive"),
        ((commands.ON_BEHALF, 0, 0, 0, "ana", commands.extend()), "cannot be sent for a user"),
    ],
)
def test_a_wrong_field_is_named(fields: tuple[Any, ...], complaint: str) -> None:
    """The message says what is wrong, so that its reader can mend it."""
    with pytest.raises(BadCommand, match=complaint) as caught:
        admit(packed(*fields), LIMITS)
    assert not isinstance(caught.value, CommandTooLarge)


@pytest.mark.parametrize(
    "foreign", [msgpack.ExtType(5, b""), msgpack.ExtType(5, b"x"), msgpack.Timestamp(1, 2), {}, {1: 2}]
)
def test_maps_and_extension_types_are_refused_in_every_field(foreign: Any) -> None:
    """H3: nothing but numbers, bytes and nil stands in a command."""
    for index in range(7):
        fields: list[Any] = [PUT, 1, 1, 0, b"k", b"v", 0]
        fields[index] = foreign
        with pytest.raises(BadCommand):
            admit(packed(*fields), LIMITS)
    with pytest.raises(BadCommand):
        admit(msgpack.packb(foreign), LIMITS)


@pytest.mark.parametrize(
    ("command", "complaint"),
    [
        (commands.put(1, 1, 0, b"k" * 9, b""), "key has 9 bytes: at most 8"),
        (commands.delete(1, 1, 0, b"k" * 9), "key has 9 bytes: at most 8"),
        (commands.cas(1, 1, 0, b"k" * 9, b"", ABSENT, None), "key has 9 bytes: at most 8"),
        (commands.put(1, 1, 0, b"k", b"v" * 17), "the value has 17 bytes: at most 16"),
        (commands.cas(1, 1, 0, b"k", b"v" * 17, REVISION, 1), "the value has 17 bytes: at most 16"),
        (commands.cas(1, 1, 0, b"k", b"v", EXPECT_VALUE, b"o" * 17), "operand has 17 bytes: at most 16"),
    ],
)
def test_a_command_over_a_limit_is_refused_as_too_large(command: bytes, complaint: str) -> None:
    """H4: by one byte; the message says how large it was and how large it may be."""
    with pytest.raises(CommandTooLarge, match=complaint):
        admit(command, LIMITS)
    admit(command, KvLimits(key_bytes_max=9, value_bytes_max=17))


def test_a_message_about_a_large_field_stays_small() -> None:
    """A megabyte of wrong type must not come back as a megabyte of message."""
    for index in range(7):
        fields: list[Any] = [PUT, 1, 1, 0, b"k", b"v", 0]
        fields[index] = "x" * (1 << 20)
        with pytest.raises(BadCommand) as caught:
            admit(packed(*fields), LIMITS)
        assert len(str(caught.value)) < 300

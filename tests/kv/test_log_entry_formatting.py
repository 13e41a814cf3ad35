"""Commands in plain words, as `inspect --votes` and the simulator show them."""

import pytest

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands, operations as ops, permissions
from paxoskv.kv.log_entry_formatting import value_in_words

pytestmark = pytest.mark.core

HEAD = (7, 2, 1)


def told(command):
    [phrase] = value_in_words(commands.encode_batch(0, [command]))
    return phrase


@pytest.mark.parametrize(
    ("operation", "phrase"),
    [
        (ops.put(b"color", b"blue"), "color = blue"),
        (ops.put("größe".encode(), b"", 9), 'größe = "", lease 9'),
        (ops.put(b"\x1b[2J\xff", b"two words\n"), r'\x1b[2J\xff = "two words\n"'),
        (ops.put(b"k", b"v" * 2000), f"k = {'v' * 60}... (2,000 bytes)"),
        (ops.put_with(b"k", b"v", 500, ops.EXPIRES | ops.IF_ABSENT), "k = v, for 500 ms, if absent"),
        (ops.put_with(b"k", b"", 9, ops.KEEP_VALUE | ops.MUST_EXIST), "k keeps its value, lease 9, if present"),
        (ops.put_with(b"k", b"v", 0, ops.KEEP_LEASE), "k = v, same lease"),
        (ops.delete(b"k"), "delete k"),
        (ops.delete_range(b"a", b"b"), "delete range, start a, end b"),
        (ops.incr(b"k", -2), "incr k, delta -2"),
        (ops.txn([], [ops.put(b"a", b"1"), ops.get(b"b")]), "transaction: (a = 1; get b)"),
        (
            ops.txn(
                [ops.compare(ops.ABSENT, ops.EQUAL, b"a", None), ops.compare(ops.VERSION, ops.LESS, b"b", 3, b"c")],
                [ops.delete(b"a")],
            ),
            "transaction: if a is absent and version of b to c < 3 then (delete a) else ()",
        ),
    ],
)
def test_an_operation_is_told_in_words(operation, phrase):
    assert told(commands.write(*HEAD, operation)) == phrase


@pytest.mark.parametrize(
    ("condition", "operand", "test"),
    [
        (commands.EXPECT_VALUE, b"u", "value of k = u"),
        (commands.ABSENT, None, "k is absent"),
        (commands.REVISION, 4, "modified of k = 4"),
    ],
)
def test_a_cas_is_told_with_its_condition(condition, operand, test):
    assert told(commands.cas(*HEAD, b"k", b"v", condition, operand)) == f"k = v, if {test}"


def test_a_value_without_readable_commands_is_told_too():
    values = (b"", commands.encode_batch(250, []), b"junk", commands.encode_batch(0, [b"junk"]))
    assert [value_in_words(value) for value in values] == [
        ["no-op"],
        ["250 ms pass"],
        ["4 bytes that are not a batch"],
        ["4 bytes that are not a command"],
    ]


def test_the_session_is_shown_on_request():
    value = commands.encode_batch(0, [commands.delete(*HEAD, b"k")])
    assert value_in_words(value, with_sessions=True) == ["delete k (7/2)"]


@pytest.mark.parametrize("kind", permissions._SHAPES)
def test_no_password_hash_or_secret_is_shown(kind):
    action = (kind, *({str: "alice", bytes: b"SECRET", int: 0}[shape] for shape in permissions._SHAPES[kind]))
    if kind == permissions.ALLOW:
        action = (kind, "alice", b"a", b"b", permissions.READ)
    phrase = told(pack((commands.ON_BEHALF, 0, 0, 0, "root", commands.govern(*HEAD, action))))
    assert phrase.endswith(", by root")
    assert "SECRET" not in phrase
    assert "alice" in phrase or kind == permissions.ENFORCE

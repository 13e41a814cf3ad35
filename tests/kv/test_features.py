"""What not every version knows: it has a name, and waits until all members understand it (P35)."""

from __future__ import annotations

from typing import Any

import pytest

from paxoskv.kv import access, commands, gate, machine, operations as ops, rights, weights
from paxoskv.kv.commands import CLOSE_SESSION, FORMS, BadCommand, Form, UnknownCommand, encode_batch
from paxoskv.kv.gate import admit, features_needed
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.machine import Machine
from paxoskv.kv.operations import NEWER_TARGETS, OPERATIONS, Shape, features_of
from paxoskv.kv.snapshot import BadSnapshot
from paxoskv.kv.store import Store

FIRST_OPERATIONS = {1: 0, 2: 0, 7: 1, 8: 0, 9: 0, 10: 15, 16: 0, 17: 7}
"""Of d7ebf96: numbers, and all options of each."""
FIRST_COMMANDS = {*range(1, 16), 18, 19, 40, 41}
FIRST_TARGETS, FIRST_RELATIONS = range(6), range(4)


def nameless() -> list[str]:
    """Return what d7ebf96 does not know, and what names no feature all the same."""
    found = [shape.name for op, shape in OPERATIONS.items() if op not in FIRST_OPERATIONS and not shape.feature]
    found += [form.name for op, form in FORMS.items() if op not in FIRST_COMMANDS and not form.feature]
    for op, shape in OPERATIONS.items():
        known = shape.options_max if shape.feature else FIRST_OPERATIONS.get(op, shape.options_max)
        options = [1 << bit for bit in range(shape.options_max.bit_length()) if not known >> bit & 1]
        found += [f"option {option} of {shape.name}" for option in options if not shape.newer_options.get(option)]
    found += [f"action {kind}" for kind in rights._SHAPES if kind > rights.ENFORCE and kind not in rights.NEWER_ACTIONS]
    for target in range(16):
        for relation in range(16):
            is_first = target in FIRST_TARGETS and relation in FIRST_RELATIONS
            if not is_first and not NEWER_TARGETS.get(target) and is_compare(target, relation):
                found.append(f"compare with target {target}, relation {relation}")
    return found


def is_compare(target: int, relation: int) -> bool:
    """Whether this version has such compares, whatever operand they take."""
    for operand in (None, 0, b""):
        try:
            ops.check_transaction((((target, relation, b"k", None, operand),), (), ()))
        except BadCommand:
            continue
        return True
    return False


def test_whatever_the_first_release_does_not_know_names_what_it_takes() -> None:
    """Without a name it would end every node that is not upgraded yet: see the head of `paxoskv.kv.operations`.

    A new relation of compares is a new target: what exists keeps its meaning.
    """
    assert nameless() == []
    assert all(0 < len(feature) <= 64 for feature in gate.FEATURES), "peers take no longer names"


def test_no_two_commands_have_the_same_number() -> None:
    """Operations and other commands share them: of two, the log would mean the one that stands last in the table."""
    for op, shape in OPERATIONS.items():
        assert op != ops.TXN
        assert (FORMS[op].name if op in FORMS else None) == (shape.name if shape.is_command else None)


@pytest.mark.parametrize("feature", ["", "doubling"])
def test_a_new_operation_option_or_command_without_a_name_is_found(
    monkeypatch: pytest.MonkeyPatch, feature: str
) -> None:
    monkeypatch.setitem(OPERATIONS, 99, Shape("double", ("key",), feature=feature))
    monkeypatch.setitem(FORMS, 98, Form("turn", 0, feature=feature))
    shape = OPERATIONS[ops.PUT_WITH]._replace(options_max=31, newer_options={16: feature} if feature else {})
    monkeypatch.setitem(OPERATIONS, ops.PUT_WITH, shape)
    assert nameless() == ([] if feature else ["double", "turn", "option 16 of put with options"])


@pytest.fixture
def newer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let some of what there is be newer than the first release."""
    monkeypatch.setitem(OPERATIONS, ops.APPEND, OPERATIONS[ops.APPEND]._replace(feature="texts"))
    shape = OPERATIONS[ops.PUT_WITH]._replace(newer_options={ops.IF_ABSENT: "absence"})
    monkeypatch.setitem(OPERATIONS, ops.PUT_WITH, shape)
    monkeypatch.setitem(NEWER_TARGETS, ops.VERSION, "versions")
    monkeypatch.setitem(FORMS, commands.COMPACT, FORMS[commands.COMPACT]._replace(feature="forgetting"))
    for module in (gate, machine):
        monkeypatch.setattr(module, "FEATURES", frozenset({"texts", "absence", "versions", "forgetting"}))


APPEND = ops.append(b"k", b"v")
CREATE = ops.put_with(b"k", b"v", 0, ops.IF_ABSENT | ops.PREVIOUS)
LOOK = ops.compare(ops.VERSION, ops.EQUAL, b"k", 0)


@pytest.mark.usefixtures("newer")
@pytest.mark.parametrize(
    ("operation", "features"),
    [
        (ops.put(b"k", b"v"), set()),
        (ops.put_with(b"k", b"v", 0, ops.IF_PRESENT), set()),
        (APPEND, {"texts"}),
        (CREATE, {"absence"}),
        (ops.txn([], [ops.get(b"k")]), set()),
        (ops.txn([], [ops.get(b"k")], [APPEND]), {"texts"}),
        (ops.txn([LOOK], [ops.txn([], [ops.txn([], [CREATE])])], [APPEND]), {"versions", "absence", "texts"}),
        (ops.txn([], [], [ops.txn([LOOK], [])]), {"versions"}),
    ],
)
def test_an_operation_takes_all_that_is_nested_in_it(operation: ops.Operation, features: set[str]) -> None:
    assert {*features_of(operation)} == features
    command = commands.write(1, 1, 0, operation)
    for user in (None, "ana"):
        assert features_needed(admit(command, KvLimits(), user)[1]) == features


@pytest.mark.usefixtures("newer")
def test_a_command_that_is_no_operation_takes_what_its_form_names() -> None:
    assert features_needed(commands.decode_command(commands.compact(1, 1, 0, 0))) == {"forgetting"}
    assert features_needed(commands.decode_command(commands.revoke(1, 1, 0, 1))) == frozenset()
    assert all(features_needed((op,)) == frozenset() for op in (1, 2, 3, 4, CLOSE_SESSION)), "they are never looked at"


def pieces_of(filled: Machine) -> list[Any]:
    return list(filled.snapshot())


@pytest.mark.usefixtures("newer")
def test_a_state_remembers_what_its_log_has_taken_and_older_versions_refuse_both(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They stop before anything is changed, and say what to do."""
    filled = Machine(KvLimits())
    filled.apply(1, encode_batch(0, [commands.open_session()]))
    assert filled.features == frozenset()
    value = encode_batch(0, [commands.write(1, 1, 0, APPEND)], ["texts"])
    filled.apply(2, value)
    assert filled.features == {"texts"}
    again = Machine(KvLimits())
    loading = again.loading()
    for piece in pieces_of(filled):
        loading.take(piece)
    again.loaded(loading)
    assert (again.features, again.digest()) == (filled.features, filled.digest())

    for module in (gate, machine):
        monkeypatch.setattr(module, "FEATURES", frozenset())
    before = again.digest()
    with pytest.raises(UnknownCommand, match="slot 3 takes a newer version, which understands 'texts'"):
        again.apply(3, value)
    assert again.digest() == before
    older = Machine(KvLimits())
    loading = older.loading()
    for piece in pieces_of(filled):
        loading.take(piece)
    with pytest.raises(BadSnapshot, match="takes a newer version, which understands 'texts'"):
        older.loaded(loading)


def test_arguments_stand_wherever_an_operation_has_them(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some were looked for where the first operations have them: a new one would have ended every leader."""
    shape = Shape("fill", ("start", "end", "options", "value", "lease"), 3, tells=1, newer_options={2: "filling"})
    monkeypatch.setitem(OPERATIONS, 99, shape)
    monkeypatch.setitem(weights._WEIGHTS, 99, weights._interval)
    fill = (99, b"a", b"b", 3, b"v", 7)
    ops.check_arguments(99, fill[1:])
    with pytest.raises(BadCommand, match="unknown options 4"):
        ops.check_arguments(99, (b"a", b"b", 4, b"v", 7))
    assert [*features_of(fill)] == ["filling"]
    assert [*access.leases_of(fill)] == [7]
    assert [*access.needs_of(fill)] == [(rights.WRITE, b"a", b"b"), (rights.READ, b"a", b"b")]
    assert weights.weight_ms(Store(KvLimits()), (99, 1, 1, 0, *fill[1:])) == 0

"""What not every version knows: it has a name, and waits until all members understand it (P35)."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.inspect import type_info

from paxoskv.kv import command_schema, commands, operations as ops, permissions, validation
from paxoskv.kv.commands import CLOSE_SESSION, BadCommand, UnknownCommand, encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.snapshots.snapshot import BadSnapshot
from paxoskv.kv.state import machine_state
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import admit, decode_command, features_needed

pytestmark = pytest.mark.core

FIRST_KINDS = {*range(1, 20), 40, 41}
FIRST_OPTIONS = {7: 1, 10: 15, 17: 7}
"""Of 0.1.0: the numbers of commands and operations, and all options of those that have any."""
FIRST_TARGETS, FIRST_RELATIONS = range(6), range(4)


def nameless() -> list[str]:
    """Return what 0.1.0 does not know, and what names no feature all the same."""
    found = [kind.name for op, kind in command_schema.KINDS.items() if op not in FIRST_KINDS and not kind.feature]
    for op, known in FIRST_OPTIONS.items():
        kind = command_schema.OPERATIONS[op]
        (bounds,) = [field.type for field in type_info(kind).fields if field.name == "options"]
        if unknown := (bounds.le or bounds.lt - 1) & ~known & ~sum(kind.newer_options):
            found.append(f"options {unknown} of {kind.name}")
    found += [
        f"action {kind}"
        for kind in permissions._SHAPES
        if kind > permissions.ENFORCE and kind not in permissions.NEWER_ACTIONS
    ]
    for target in range(16):
        for relation in range(16):
            is_first = target in FIRST_TARGETS and relation in FIRST_RELATIONS
            if not is_first and is_free_compare(target, relation):
                found.append(f"compare with target {target}, relation {relation}")
    return found


def is_free_compare(target: int, relation: int) -> bool:
    """Whether this version takes such compares without a feature, whatever operand they take."""
    for operand in (None, 0, b""):
        try:
            txn = validation.decode_command(
                commands.write(1, 1, 0, ops.txn([(target, relation, b"k", None, operand)], []))
            )
        except BadCommand:
            continue
        return not features_needed(txn)
    return False


def test_every_operation_newer_than_the_first_release_names_its_feature() -> None:
    """Without a name it would end every node that is not upgraded yet.

    A new relation of compares is a new target: what exists keeps its meaning.
    """
    assert nameless() == []
    assert all(0 < len(feature) <= 64 for feature in validation.FEATURES), "peers take no longer names"


def test_a_new_operation_or_option_without_a_feature_is_found(monkeypatch):
    monkeypatch.setattr(command_schema.RangeWith, "feature", "")
    monkeypatch.setattr(command_schema.DeleteRange, "newer_options", {})
    assert nameless() == ["sorted range", "options 2 of delete range"]


@pytest.fixture
def newer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let some of what there is be newer than the first release."""
    monkeypatch.setattr(command_schema.Append, "feature", "texts")
    monkeypatch.setattr(command_schema.PutWith, "newer_options", {ops.IF_ABSENT: "absence"})
    monkeypatch.setattr(command_schema.Compact, "feature", "forgetting")
    for module in (validation, machine_state):
        monkeypatch.setattr(module, "FEATURES", frozenset({"texts", "absence", ops.ETCD, "forgetting"}))


APPEND = ops.append(b"k", b"v")
CREATE = ops.put_with(b"k", b"v", 0, ops.IF_ABSENT | ops.PREVIOUS)
LOOK = ops.compare(ops.LEASE, ops.EQUAL, b"k", 2**63)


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
        (ops.txn([LOOK], [ops.txn([], [ops.txn([], [CREATE])])], [APPEND]), {ops.ETCD, "absence", "texts"}),
        (ops.txn([], [], [ops.txn([LOOK], [])]), {ops.ETCD}),
    ],
)
def test_an_operation_needs_the_features_of_all_its_nested_operations(
    operation: ops.Operation, features: set[str]
) -> None:
    command = commands.write(1, 1, 0, operation)
    for user in (None, "ana"):
        assert features_needed(admit(command, KvLimits(), user)[1]) == features


@pytest.mark.usefixtures("newer")
def test_other_commands_need_the_feature_that_their_schema_names() -> None:
    assert features_needed(decode_command(commands.compact(1, 1, 0, 0))) == {"forgetting"}
    assert features_needed(decode_command(commands.revoke(1, 1, 0, 1))) == frozenset()
    assert not any(command_schema.KINDS[op].feature for op in (1, 2, 3, 4, CLOSE_SESSION)), "they are never looked at"


def pieces_of(filled: Machine) -> list[Any]:
    return list(filled.snapshot())


@pytest.mark.usefixtures("newer")
def test_used_features_survive_a_snapshot_and_older_versions_refuse_them(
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

    for module in (validation, machine_state):
        monkeypatch.setattr(module, "FEATURES", frozenset())
    before = again.digest()
    with pytest.raises(UnknownCommand, match="slot 3 requires a newer version, which understands 'texts'"):
        again.apply(3, value)
    assert again.digest() == before
    older = Machine(KvLimits())
    loading = older.loading()
    for piece in pieces_of(filled):
        loading.take(piece)
    with pytest.raises(BadSnapshot, match="requires a newer version, which understands 'texts'"):
        older.loaded(loading)

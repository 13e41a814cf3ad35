"""The audit log names every key that a write is about, however many they are, and whatever is in them."""

from __future__ import annotations

import json
from datetime import datetime

import pytest

from paxoskv.kv import commands, operations as ops
from paxoskv.kv.permissions import SET_USER
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.access import audit
from paxoskv.node.request_types import Refusal
from paxoskv.node.runtime.logs import fields_of, render_json, render_text
from tests.kv.users import LIMITS, Client as Admin
from tests.node.lab import Answers

pytestmark = pytest.mark.core

DONE = (protocol.OK, (1, 1), (0, 1, 1))


def lines_for(command: bytes, caplog: pytest.LogCaptureFixture) -> list[str]:
    """Return what a node logs of a write, in JSON."""
    client = Answers()
    audit.Audit(Machine(LIMITS), float).writing("ana", "127.0.0.1:9", client.waiter(1), command).sink.answer(1, *DONE)
    assert client.got == {1: DONE}
    return [render_json(fields_of(record, 1)) for record in caplog.records]


@pytest.mark.parametrize("size", [20, 3_000, 60_000])
def test_no_key_of_a_transaction_can_hide_behind_others(size: int, caplog: pytest.LogCaptureFixture) -> None:
    keys = [f"{number:03}".ljust(size, "k") for number in range(128)]
    told = [json.loads(line) for line in lines_for(_txn(*keys), caplog)]
    assert [key for line in told for key in line["on"]] == keys
    assert {(line["user"], line["action"], line["outcome"]) for line in told} == {("ana", "transaction", "ok")}
    parts = [f"{part}/{len(told)}" for part in range(1, len(told) + 1)] if len(told) > 1 else [None]
    assert [line.get("part") for line in told] == parts
    assert max(sum(map(len, line["on"])) for line in told) <= max(audit.LINE_CHARS_MAX, size)


def test_no_key_ends_its_line(caplog: pytest.LogCaptureFixture) -> None:
    """For a reader that takes more than a newline for the end of one, as Python does."""
    key = "".join(map(chr, (*range(32), *range(127, 160), 0x2028, 0x2029))) + "rest"
    [line] = lines_for(_txn(key), caplog)
    assert json.loads(line)["on"] == [key]
    for text in (line, render_text(fields_of(caplog.records[0], 1))):
        assert len(text.splitlines()) == 1


def test_a_range_is_named_with_both_of_its_bounds(caplog: pytest.LogCaptureFixture) -> None:
    start, end = b"a" * 60_000, b"b" * 60_000
    [line] = lines_for(commands.write(1, 1, 0, ops.delete_range(start, end)), caplog)
    assert json.loads(line)["on"] == [f"[{start.decode()}, {end.decode()})"]


@pytest.mark.parametrize(
    ("kind", "fields", "action"),
    [
        (ops.ENQUEUE, ([b"secret"], 0), "enqueue"),
        (ops.SCHEDULE, (b"key", b"secret", 1.0, True, None, None), "schedule"),
        (ops.UNSCHEDULE, (b"key", 0), "unschedule"),
        (ops.AMEND, (ops.DISCARD, [b"keys/key"]), "amend"),
        (ops.EXCHANGE, ([(1, 1, ops.PARK, ops.FAILED, 0, b"secret")], (), 1, 0, 0, 1000, 0), "exchange"),
    ],
)
@pytest.mark.parametrize("is_nested", [False, True])
def test_an_operation_on_a_queue_is_logged_with_its_keys_and_without_its_values(
    kind: int, fields: tuple[object, ...], action: str, is_nested: bool, caplog: pytest.LogCaptureFixture
) -> None:
    operation = (kind, b"q/.queue/", *fields)
    [line] = lines_for(commands.write(1, 1, 0, ops.txn([], [operation]) if is_nested else operation), caplog)
    on = ["[q/.queue/items/, q/.queue/items0)", "q/.queue/last"] if kind == ops.ENQUEUE else ["[q/.queue/, q/.queue0)"]
    assert (json.loads(line)["action"], json.loads(line)["on"]) == ("transaction" if is_nested else action, on)
    assert "secret" not in line


def _txn(*keys: str) -> bytes:
    return commands.write(1, 1, 0, ops.txn([], [ops.put(key.encode(), b"") for key in keys]))


def test_a_node_that_was_away_does_not_date_old_changes_today(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """They are told when it is level: only then is it known how old they are."""
    machine = Machine(LIMITS)
    Admin(machine).govern((SET_USER, "before", b"", b"s"))
    ages = iter([None, 70_000, 5, 5])
    trail = audit.RightsAudit(machine, lambda: next(ages))

    def told(name: str, elapsed_ms: int) -> list[dict[str, str]]:
        caplog.clear()
        machine.apply(machine.applied_slot + 1, commands.encode_batch(elapsed_ms, []))
        Admin(machine).govern((SET_USER, name, b"", b"s"))
        trail.on_applied()
        return [json.loads(render_json(fields_of(record, 1))) for record in caplog.records]

    assert told("ana", 0) == told("bob", 86_400_000) == []
    ana, bob, cyd = told("cyd", 3_600_000)
    assert [line["on"] for line in (ana, bob, cyd)] == [["ana"], ["bob"], ["cyd"]]
    logged = datetime.fromisoformat(cyd["time"])
    days = [(logged - datetime.fromisoformat(line["at_latest"])).total_seconds() / 3600 for line in (ana, bob)]
    assert days == pytest.approx([25, 1], abs=0.01)
    assert "at_latest" not in cyd
    assert [line["on"] for line in told("dan", 3_600_000)] == [["dan"]], "at once on a node that is level"


@pytest.mark.parametrize(
    ("status", "is_dry_run", "logged"),
    [
        (protocol.OK, False, ["ok"]),
        (protocol.DENIED, False, ["denied"]),
        (protocol.DENIED, True, ["denied"]),
        (protocol.BAD_REQUEST, True, []),
        (protocol.OK, True, []),
    ],
)
def test_a_dry_run_is_logged_only_if_it_is_denied(status, is_dry_run, logged, caplog) -> None:
    caplog.set_level("INFO")
    outcome, told = None if status == protocol.OK else Refusal(status, "no"), []
    audit.Audit(Machine(LIMITS), float).administering("ana", "127.0.0.1:9", "remove", [3], told.append, is_dry_run)(
        outcome
    )
    assert ([record.outcome for record in caplog.records], told) == (logged, [outcome])

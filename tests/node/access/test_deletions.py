"""A deletion of two or more keys of a range is audited by default, and no other key reaches the log."""

import random

import pytest

from paxoskv.etcd import methods
from paxoskv.kv import commands, operations as ops
from paxoskv.kv.replies import APPLIED
from paxoskv.node.access import audit
from paxoskv.node.request_types import Caller, result_of
from tests.etcd.direct import delete, put, ready
from tests.node.access.harness import Race, denials
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core

FOLDER = ops.delete_range(b"jobs/", b"jobs0")
NEVER = [(ops.ABSENT, ops.NOT_EQUAL, b"jobs/missing", None, None)]


def lines(caplog):
    return [one for one in caplog.records if one.name == audit.log.name]


def deletions(caplog):
    return [(*one.on, one.deleted) for one in lines(caplog) if hasattr(one, "deleted")]


def write(race, operation):
    return race.write("ana", commands.write, operation)


@pytest.fixture
def race(caplog):
    race = Race()
    race.lab.mesh.handshake.announcements.is_uniform = True
    write(race, ops.txn([], [ops.put(b"jobs/%d" % number, b"") for number in range(3)]))
    caplog.clear()
    return race


@on_virtual_time
async def test_the_line_has_the_user_the_address_the_bounds_and_the_count(caplog):
    node = await ready()
    await node.enforce()
    await node.put(b"a/1", b"a/2")
    caplog.clear()
    await result_of(
        lambda done: node.api.write(Caller("10.0.0.7:9", "ana"), ops.delete_range(b"a/", b"a0"), None, done)
    )
    [line] = lines(caplog)
    assert (line.message, line.user, line.remote, line.action) == ("audit", "ana", "10.0.0.7:9", "delete range")
    assert (line.on, line.outcome, line.deleted) == (["[a/, a0)"], "ok", 2)


@on_virtual_time
async def test_deletions_of_etcds_clients_are_audited(caplog):
    node = await ready()
    await node.put(b"a1", b"a2", b"b1", b"b2", b"b3", b"c")
    await node(methods.DELETE_RANGE, b"c")
    await node(methods.DELETE_RANGE, b"a", b"b", prev_kv=True)
    await node(methods.TXN, success=[put(b"d"), delete(b"b", b"c")])
    assert deletions(caplog) == [("[a, b)", 2), ("[b, c)", 3)]


@pytest.mark.parametrize(
    ("operation", "count"),
    [
        (ops.delete_range(b"jobs/", b"jobs0", 2), 2),
        (ops.txn([], [FOLDER, ops.put(b"jobs/new", b"")]), 3),
        (ops.txn(NEVER, [ops.delete_range(b"jobs/1", b"jobs0")], [ops.txn([], [FOLDER])]), 3),
        ((ops.RELEASE, (), (FOLDER,), (), 77), 3),
        ((ops.ACQUIRE, (), (FOLDER,), (), 77, 5000, (b"host", 1, 1), b"jobs/.line/"), 3),
    ],
)
def test_only_the_range_that_was_deleted_is_named(race, caplog, operation, count):
    assert write(race, operation)[0] == APPLIED
    assert (deletions(caplog), len(lines(caplog))) == ([("[jobs/, jobs0)", count)], 1)


@pytest.mark.parametrize(
    "operation",
    [
        ops.delete_range(b"jobs/", b"jobs0", 1, ops.PREVIOUS),
        ops.delete_range(b"jobs/1", b"jobs/1\0"),
        ops.delete_range(b"jobs/2", b"jobs0"),
        ops.delete_range(b"jobs/x", b"jobs0"),
        ops.txn([], [ops.delete(b"jobs/1"), ops.delete(b"jobs/2")]),
        ops.txn(NEVER, [FOLDER], [(ops.RANGE, b"jobs/", b"jobs0", 0, 0)]),
        ops.txn([], [FOLDER, ops.put(b"jobs/text", b"x"), ops.incr(b"jobs/text", 1)]),
    ],
    ids=["first key", "one key", "one is there", "none", "single keys", "other branch", "refused"],
)
def test_a_write_that_removes_at_most_one_key_of_a_range_is_not_logged(race, caplog, operation):
    write(race, operation)
    assert lines(caplog) == []


def test_audit_writes_keeps_its_one_line(race, caplog):
    race.service.api.config.audit_writes = True
    write(race, FOLDER)
    assert ([(one.action, one.on) for one in lines(caplog)], deletions(caplog)) == (
        [("delete range", ["[jobs/, jobs0)"])],
        [],
    )


def test_a_deletion_that_only_the_log_denies_is_still_audited_once(race, caplog):
    race.revoke()
    race.send("ana", race.command("ana", commands.write, FOLDER))
    race.lab.settle()
    assert [(user, action) for user, _, action, _ in denials(caplog)] == [("ana", "delete range")]
    assert deletions(caplog) == []


def test_a_client_that_reuses_the_number_of_a_write_gets_its_reply_whatever_its_shape(race):
    rng = random.Random(1)

    def operation(depth):
        if depth and rng.random() < 0.6:
            branches = [[operation(depth - 1) for _ in range(rng.randrange(3))] for _ in range(2)]
            return ops.txn(rng.choice([[], NEVER]), *branches)
        return rng.choice([FOLDER, ops.put(b"jobs/1", b""), ops.delete(b"jobs/1"), ops.incr(b"jobs/n", 5)])

    for seq in range(2, 300):
        first, second = (commands.write(race.sessions["ana"], seq, seq - 1, operation(3)) for _ in range(2))
        assert race.ask("ana", first) == race.ask("ana", second)


def test_a_flood_of_deletions_is_counted_and_hides_neither_a_denial_nor_another_host(race, caplog):
    def clear(host):
        race.people["ana"].caller = Caller(f"{host}:9", "ana")
        write(race, ops.txn([], [ops.put(b"jobs/1", b""), ops.put(b"jobs/2", b""), FOLDER]))

    for _ in range(600):
        clear("10.0.0.7")
    logged = len(deletions(caplog))
    clear("10.0.0.8")
    race.service.audit.denial("ana", "10.0.0.7:9", "read", [b"k"])
    assert (len(deletions(caplog)), len(denials(caplog))) == (logged + 1, 1)
    race.lab.now_s += audit.PERIOD_S
    race.service.on_timer()
    last = lines(caplog)[-1]
    assert (last.message, last.user, last.remote, last.count) == ("deletions omitted", "ana", "10.0.0.7", 600 - logged)

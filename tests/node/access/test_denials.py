"""A denied request changes nothing and is audited, also if its permission is taken while it is under way (P35, P56)."""

import pytest

from paxoskv.kv import commands, operations as ops, permissions, validation
from paxoskv.kv.replies import APPLIED, DENIED
from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.access import audit
from paxoskv.node.reads.executor import Reading
from paxoskv.node.replication.upgrade import Upgrade
from paxoskv.node.request_types import Caller, Refusal, ShortCall
from tests.kv.users import LIMITS
from tests.node.access.harness import Race, Somebody, denials
from tests.node.lab import do

pytestmark = pytest.mark.core

COUNTER = ops.incr(b"jobs/n", 1, 60_000)


@pytest.fixture
def race(monkeypatch):
    """A cluster that was upgraded from a release without the feature that COUNTER needs."""
    monkeypatch.setattr(validation, "PREVIOUS_FEATURES", validation.PREVIOUS_FEATURES - {"expiring counters"})
    monkeypatch.setattr(Upgrade, "_was_upgraded", True)
    return Race()


@pytest.mark.parametrize("audit_writes", [False, True])
def test_a_write_that_only_the_log_denies_is_audited_once(caplog, audit_writes):
    race = Race()
    race.service.api.config.audit_writes = audit_writes
    race.revoke()
    got = race.send("ana", race.command("ana", commands.put, b"jobs/1", b"v"))
    race.lab.settle()
    assert got[1][2][0] == DENIED
    assert [(user, action, on) for user, _, action, on in denials(caplog)] == [("ana", "put", ["jobs/1"])]


def test_a_write_of_another_port_that_only_the_log_denies_is_audited_with_its_address(caplog):
    race, caller, results = Race(), Caller("10.0.0.7:9", "ana"), []
    for _ in range(2):  # the first write opens the session
        race.service.api.write(caller, ops.put(b"jobs/1", b"v"), None, results.append)
        race.lab.settle()
        race.revoke()
    assert [result.code for result in results] == [APPLIED, DENIED]
    assert denials(caplog) == [("ana", "10.0.0.7:9", "put", ["jobs/1"])]


def test_the_leader_audits_a_write_that_a_follower_has_let_pass(caplog):
    race, follower = Race(), Somebody(None)
    follower.peername = "node 2"
    command, _ = validation.admit(
        race.command("ana", commands.put, b"secret", b"v"), race.service.api.config.kv_limits, "ana"
    )
    do(race.service.router.write_forwarded(command, follower.waiter(1)))
    race.lab.settle()
    assert follower.statuses == {1: protocol.DENIED}
    assert denials(caplog) == [("ana", "node 2", "put", ["secret"])]


@pytest.mark.parametrize("revocation", ["in the same batch", "in flight", "overtakes"])
def test_a_write_that_races_a_revocation_uses_no_new_feature(race, caplog, revocation):
    large = [ops.put(b"jobs/large", bytes(1 << 17))] * (revocation == "overtakes")
    command, before = (
        race.command("ana", commands.write, ops.txn([], [COUNTER, *large])),
        race.lab.engine.machine.features,
    )
    race.lab.disk.backlog_bytes = 8 << 20  # only a large command waits
    if large:
        got = race.send("ana", command)
    race.revoke()
    if revocation == "in flight":
        race.lab.end_turn()
    if not large:
        got = race.send("ana", command)
    race.lab.settle()
    race.lab.disk.backlog_bytes = 0
    race.service.on_timer()
    race.lab.settle()
    retried = race.send("ana", command)
    race.lab.settle()
    assert (got[1][0], retried[1][0]) == (protocol.OVERLOADED, protocol.DENIED)
    assert race.lab.engine.machine.features == before
    assert "a rollback" not in caplog.text


def test_a_permitted_write_that_meets_another_change_succeeds_when_it_is_repeated(race, caplog):
    race.send("root", race.command("root", commands.govern, (permissions.TAKE, "ana", "readers")))
    race.send("ana", command := race.command("ana", commands.write, COUNTER))
    race.lab.settle()
    assert race.ask("ana", command)[0] == APPLIED
    assert "ruling out a rollback" in caplog.text


def test_an_administrator_who_loses_the_role_meanwhile_finishes_no_upgrade(caplog):
    race, ana = Race(), Somebody("ana")
    race.govern((permissions.GIVE, "ana", permissions.ADMIN))
    waiting = []
    race.service.reads.read = lambda mode, least, serve, waiter: waiting.append(lambda: serve(waiter))
    do(race.service.requests.parse((protocol.UPGRADE, 1, 0), ana))
    race.govern((permissions.TAKE, "ana", permissions.ADMIN))
    waiting.pop()()
    assert ana.statuses == {1: protocol.DENIED}
    assert [action for _, _, action, _ in denials(caplog)] == ["finish upgrade"]


def test_a_watch_that_loses_its_permission_is_audited(caplog):
    race = Race()
    do(race.service.requests.parse((protocol.WATCH, 1, b"a", b"b", 0, 0), Somebody("ana")))
    race.govern((permissions.TAKE, "ana", "readers"))
    assert denials(caplog) == [("ana", "", "watch", ["[a, b)"])]


async def test_a_denied_read_does_not_wait_for_memory():
    api = Race().service.api
    reading = Reading(api.reader, Caller("", "bob"), ShortCall())
    with await api.backlog.reserve(api.backlog.bytes_max), reading, pytest.raises(Refusal, match="no user 'bob'"):
        await reading.select(Query(b"", b""), keys=1_000_000)


def omitted(caplog):
    return {(one.user, one.remote): one.count for one in caplog.records if one.message == "denials omitted"}


@pytest.mark.parametrize("key", [b"k", b"k" * 60_000], ids=["short", "long"])
def test_a_flood_of_denials_is_counted_and_hides_no_other_client(caplog, key):
    race = Race()
    for port in range(500):
        race.service.audit.denial("ana", f"10.0.0.7:{port}", "read", [key])
    logged = len(denials(caplog))
    assert 0 < logged * (100 + len(key)) < 2 * audit.CLIENT_CHARS_MAX
    race.service.audit.denial("bob", "10.0.0.7:1", "read", [b"k"])
    assert denials(caplog)[-1][0] == "bob"
    race.lab.now_s += audit.PERIOD_S
    race.service.on_timer()
    assert omitted(caplog) == {("ana", "10.0.0.7"): 500 - logged}
    race.service.audit.denial("ana", "10.0.0.7:1", "read", [key])
    assert len(denials(caplog)) == logged + 2


@pytest.mark.parametrize("audit_writes", [False, True])
def test_one_huge_denied_write_hides_no_other_client(caplog, audit_writes):
    log, waiter = audit.Audit(Machine(LIMITS), float), Somebody(None).waiter(1)
    puts = [ops.put(b"%03d" % number + b"\xff" * 4000, b"") for number in range(128)]
    command = commands.write(1, 1, 0, ops.txn([], puts))
    if audit_writes:
        log.writing(None, "10.0.0.7:1", waiter, command).refuse(Refusal.denied(None))
    else:
        log.denying("10.0.0.7:1", waiter, validation.decode_command(command)).refuse(Refusal.denied(None))
    log.denial("ana", "10.0.0.8:1", "read", [b"secret"])
    *huge, other = denials(caplog)
    assert other == ("ana", "10.0.0.8:1", "read", ["secret"])
    keys = [key for *_, on in huge for key in on]
    assert (keys[0][:3], keys[-1][-3:]) == ("000", "...")
    assert sum(map(len, keys)) == audit.CLIENT_CHARS_MAX + len("...")


def test_one_denied_range_with_huge_bounds_hides_no_other_client(caplog):
    log, bound = audit.Audit(Machine(LIMITS), float), b"\xff" * permissions.BOUND_BYTES_MAX
    log.denied_watch(None, "10.0.0.7:1", (bound, bound))
    log.denied_watch("ana", "10.0.0.8:1", (b"a", b"b"))
    assert [user for user, *_ in denials(caplog)] == [None, "ana"]


async def test_denials_of_many_hosts_take_few_lines_and_are_counted_when_the_node_stops(caplog):
    race = Race()
    for host in range(300):
        race.service.audit.denial(None, f"10.0.{host >> 8}.{host & 255}:1", "read", [b"k" * 60_000])
    await race.service.api.close()
    assert len(denials(caplog)) < 10
    assert len(omitted(caplog)) == audit.CLIENTS_MAX + 1
    assert len(denials(caplog)) + sum(omitted(caplog).values()) == 300

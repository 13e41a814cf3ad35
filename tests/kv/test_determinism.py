"""The same log gives the same state and digest everywhere, another log another digest (P26, P44, I5)."""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from dataclasses import fields, replace
from itertools import count
from pathlib import Path
from random import Random

import pytest

from paxoskv.kv import commands, operations as ops, permissions
from paxoskv.kv.commands import EXPECT_VALUE, REVISION
from paxoskv.kv.limits import RULES, KvLimits
from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import FEATURES
from tests.kv.driver import Driver
from tests.kv.logs import LIMITS, governed_log, random_log, recipe_command
from tests.kv.replays import history, replay

REPOSITORY = Path(__file__).parents[2]


def test_two_replicas_agree_in_every_slot() -> None:
    """On replies, contents, leases, history and digest, for logs that make every kind of reply."""
    for seed in range(8):
        log = random_log(seed)
        one, other = Machine(LIMITS), Machine(LIMITS)
        for slot, value in enumerate(log, 1):
            replies = one.apply(slot, value)
            assert other.apply(slot, value) == replies
            assert one.digest() == other.digest()
        assert one.query(Query(b"", b"")) == other.query(Query(b"", b""))
        assert one.next_expiry_ms == other.next_expiry_ms
        assert one.list_leases(0, 99) == other.list_leases(0, 99)
        assert history(one) == history(other)


def crowded_log() -> list[bytes]:
    """Return a log with many features, roles, keys of one lease, and keys that expire together.

    Random logs seldom have two of those, and a set of one item has only one order.
    """
    names = "abcdefgh"
    keys = [name.encode() for name in names]
    seqs = count(1)

    def header() -> tuple[int, int, int]:
        seq = next(seqs)
        return 1, seq, seq - 1

    def put_all(lease: int) -> bytes:
        return commands.write(*header(), ops.txn((), [ops.put(key, b"v", lease) for key in keys]))

    batch = [commands.open_session()]
    for name in names:
        actions = (permissions.ADD_USER, name, b"v", b"s"), (permissions.ADD_ROLE, name), (permissions.COPY, name, 1)
        batch += [commands.govern(*header(), action) for action in (*actions, (permissions.GIVE, "a", name))]
    batch += [put_all(lease=0), commands.grant(*header(), 1000, 7), put_all(lease=7), commands.revoke(*header(), 7)]
    batch += [commands.put_expiring(*header(), key, b"v", 1000) for key in keys]
    return [commands.encode_batch(0, batch, sorted(FEATURES)), commands.encode_batch(2000, [])]


SCRIPT = """
import pickle, sys
from paxoskv.kv.state.range_queries import Query
from tests.kv.replays import history, replay
for log, limits in pickle.load(sys.stdin.buffer):
    machine, replies = replay(log, limits)
    print(machine.digest(), machine.query(Query(b"", b"")).records, replies, machine.list_leases(0, 99),
          history(machine), list(machine.snapshot()))
"""


@pytest.mark.core
def test_the_hash_seed_has_no_influence() -> None:
    """P44: the same bytes come out of processes that hash differently."""
    logs = *map(random_log, range(5)), governed_log(0), governed_log(1, command=recipe_command)
    cases = [*((log, LIMITS) for log in logs), (crowded_log(), KvLimits())]
    runs = [
        subprocess.run(
            [sys.executable, "-c", SCRIPT],
            input=pickle.dumps(cases),
            cwd=REPOSITORY,
            env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(REPOSITORY)},
            capture_output=True,
            check=True,
            timeout=60,
        )
        for hash_seed in ("0", "1", "4242")
    ]
    assert runs[0].stdout.count(b"\n") == len(cases)
    assert runs[0].stdout == runs[1].stdout == runs[2].stdout


@pytest.mark.core
def test_the_digest_of_a_known_log_never_changes() -> None:
    """Replicas of two versions compare digests: who changes this number breaks rolling upgrades (P35)."""
    d = Driver(sessions=2)
    d.put(b"a", b"1")
    d.put(b"b", b"2", session=2)
    d.cas(b"a", b"3", EXPECT_VALUE, b"other")
    d.cas(b"a", b"3", REVISION, 1)
    d.delete(b"b", session=2)
    d.advance(600_001)
    d.put(b"c", b"4")
    assert d.machine.digest() == "cfc3ddba0b21a41c"


@pytest.mark.parametrize("seed", range(5))
def test_a_replica_whose_log_differs_by_one_bit_differs(seed: int) -> None:
    """In a value, a key or a number: every bit of a put, one at a time, where it still makes a command."""
    log = [
        commands.encode_batch(0, [commands.open_session()]),
        commands.encode_batch(3, [commands.put(1, 1, 0, b"key", Random(seed).randbytes(12))]),
    ]
    original, _ = replay(log)
    compared = 0
    for bit in range(len(log[1]) * 8):
        damaged = bytearray(log[1])
        damaged[bit // 8] ^= 1 << bit % 8
        try:
            other, _ = replay([log[0], bytes(damaged)])
        except commands.BadBatch:
            continue
        assert other.digest() != original.digest(), f"bit {bit}"
        compared += 1
    assert compared > 100


def test_the_contents_count_beside_the_log() -> None:
    """A replica that wrote something else than the log told it is found out, though the log was the same."""
    good, bad = Driver(), Driver()
    for d in (good, bad):
        d.put(b"a", b"value")
    bad.machine._store.put(b"a", b"valuf")
    bad.machine._store.revision -= 1
    assert good.machine.digest() != bad.machine.digest()


def test_different_logs_have_different_digests() -> None:
    """Time, an empty slot, another value, another order, a session, a reply: each changes it."""
    put_a, put_b = commands.put(1, 1, 0, b"a", b"1"), commands.put(1, 2, 0, b"b", b"1")
    logs = [
        [],
        [b""],
        [commands.encode_batch(1, [])],
        [commands.encode_batch(2, [])],
        [commands.encode_batch(0, [commands.open_session()])],
        [commands.encode_batch(0, [put_a])],
        [commands.encode_batch(0, [commands.open_session(), put_a, put_b])],
        [commands.encode_batch(0, [commands.open_session(), put_b, put_a])],
        [commands.encode_batch(0, [commands.open_session(), put_a]), commands.encode_batch(0, [put_b])],
        [commands.encode_batch(0, [commands.open_session(), put_a, put_b, put_a])],
        [commands.encode_batch(0, [commands.open_session(), put_a, put_b]), b""],
    ]
    digests = [replay(log)[0].digest() for log in logs]
    assert len(set(digests)) == len(logs)
    assert all(len(text) == 16 and int(text, 16) >= 0 for text in digests)


def test_different_replies_give_different_digests() -> None:
    """I6: a replica that has lost its memory of a session answers otherwise, and is found out."""
    write = commands.put(1, 1, 0, b"k", b"v")
    good, forgetful = Driver(), Driver()
    for d in (good, forgetful):
        d.one(write)
    forgetful.machine._sessions.close(1)
    assert good.machine.digest() == forgetful.machine.digest()
    assert good.one(write) != forgetful.one(write)
    assert good.machine.revision == forgetful.machine.revision
    assert good.machine.digest() != forgetful.machine.digest()


@pytest.mark.parametrize("limit", RULES)
def test_replicas_with_other_rules_never_agree(limit: str) -> None:
    """P26: they would answer differently one day, so they differ from the first slot on."""
    other = replace(LIMITS, **{limit: getattr(LIMITS, limit) + 1})
    assert Machine(LIMITS).digest() != Machine(other).digest()


def test_replicas_with_other_sizes_at_the_door_or_of_the_history_agree() -> None:
    """Those limits may change at a restart."""
    others = [field.name for field in fields(LIMITS) if field.name not in RULES]
    assert len(others) == 14
    other = replace(LIMITS, **dict.fromkeys(others, 8))
    assert replay(random_log(3), LIMITS)[0].digest() == replay(random_log(3), other)[0].digest()

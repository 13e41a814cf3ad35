"""The parts of `import --from-etcd` that need no cluster."""

import asyncio
import socket
import threading
from itertools import permutations
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from paxoskv.aio import Entry
from paxoskv.cli.app import run
from paxoskv.cli.common.failures import Failure
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.migration.from_etcd import mirror as mirroring
from paxoskv.cli.migration.from_etcd.etcd_reader import OutOfStep, Source
from paxoskv.cli.migration.from_etcd.mirror import Leases, Mirror
from paxoskv.cli.migration.from_etcd.write_plan import KeyWrite, batches, differences
from paxoskv.client.arguments import Endpoint


def random_keys(rng):
    keys = rng.sample([b"a", b"b", b"c", b"d"], rng.randrange(5))
    return {key: Entry(key, rng.choice((b"", b"v")), rng.randint(1, 4), 0, 0, rng.randrange(2)) for key in keys}


def test_the_differences_lead_from_any_state_to_their_keys_in_their_order():
    for rng in map(Random, range(2000)):
        theirs, ours = random_keys(rng), random_keys(rng)
        for revision, changes in enumerate(list(differences(theirs.values(), ours)), 5):
            for key, value, lease in changes:
                before = ours.pop(key, None)
                if value is not None:
                    ours[key] = Entry(key, value, before.created if before else revision, 0, 0, lease)
        assert all(ours[key]._replace(created=entry.created) == entry for key, entry in theirs.items())
        for one, other in permutations(theirs, 2):
            assert ours[one].created < ours[other].created or theirs[one].created >= theirs[other].created
        assert list(differences(theirs.values(), ours)) == []


def test_batches_are_bounded_by_count_and_size():
    found = batches(zip("abcde", (1, 1, 1, 99, 1), strict=True), 2, 10)
    assert list(found) == [(["a", "b"], 2), (["c"], 1), (["d"], 99), (["e"], 1)]


async def test_a_write_that_overtakes_another_is_noticed():
    revisions = iter((2, 1))

    async def txn(then):
        return SimpleNamespace(revision=next(revisions))

    mirror = Mirror(None, SimpleNamespace(txn=txn), False, False, ProgressLine())
    with pytest.raises(OutOfStep):
        await mirror._write([[KeyWrite(b"a", b"1")], [KeyWrite(b"a", b"2")]])


@pytest.mark.parametrize(("passed_s", "renewals"), [(9, 0), (11, 1)])
async def test_a_copied_lease_is_renewed_after_a_third_of_its_time(monkeypatch, passed_s, renewals):
    """P30: the wall clock is far ahead, and must not matter."""
    clocks = SimpleNamespace(monotonic=lambda: 0, time=lambda: 1e9)
    monkeypatch.setattr(mirroring, "time", clocks)
    monkeypatch.setattr(mirroring, "RENEWAL_CHECK_S", 0)
    keep_alive = AsyncMock(return_value=30)
    leases = Leases(SimpleNamespace(ttls_s=AsyncMock(return_value=[30])), SimpleNamespace(keep_alive=keep_alive))
    await leases.copy([7])
    keep_alive.reset_mock()
    clocks.monotonic = lambda: passed_s
    keeping = asyncio.create_task(leases.keep_alive())
    for _ in range(20):
        await asyncio.sleep(0)
    keeping.cancel()
    await asyncio.wait([keeping])
    assert keep_alive.await_count == renewals


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("", "either FILE or"),
        ("file --from-etcd HERE", "either FILE or"),
        ("file --delete", "need --from-etcd"),
        ("file --etcd-prefix a/", "need --from-etcd"),
        ("--from-etcd HERE --etcd-prefix= --delete", "--etcd-prefix is empty"),
        ("--from-etcd HERE --prefix= --delete", "--prefix is empty"),
        ("file --prefix= --delete", "--prefix is empty"),
        ("--from-etcd HERE --no-keep-ttl", "need a FILE"),
        ("--from-etcd HERE --skip-leased", "need a FILE"),
        ("--from-etcd no-port", "host:port"),
        ("--from-etcd HERE --etcd-user root", "ETCDCTL_PASSWORD"),
        ("--from-etcd HERE --etcd-cert FILE", "--etcd-key"),
        ("--from-etcd HERE --etcd-ca FILE", "PEM"),
    ],
)
def test_wrong_options_are_explained(line, hint, ports, capsys, monkeypatch):
    monkeypatch.delenv("ETCDCTL_PASSWORD", raising=False)
    names = {"HERE": f"127.0.0.1:{ports.take(1)[0]}", "FILE": __file__}
    assert run(["import", "--endpoints", names["HERE"], *(names.get(word, word) for word in line.split())]) == 2
    assert hint in capsys.readouterr().err


async def test_a_file_is_imported_beside_an_empty_option_for_etcd(shell, tmp_path):
    """A script may pass the option from a variable that is not set."""
    (file := tmp_path / "keys.jsonl").write_text('{"key": "a", "value": "1"}')
    assert (await shell("import", str(file), "--etcd-user", "")).code == 0
    assert shell.value(b"a") == b"1"


def test_a_lookup_that_hangs_is_named_and_does_not_delay_the_exit(monkeypatch):
    released, ended = threading.Event(), threading.Event()

    def getaddrinfo(*_, **__):
        released.wait(10)
        ended.set()
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    source = Source([Endpoint("etcd.test", 2379)], None, None, 0.05, print)
    try:
        with pytest.raises(Failure, match=r"the name server is slow$"):
            asyncio.run(source.revision())
        assert not ended.is_set()
    finally:
        released.set()


async def test_a_failure_of_etcd_says_what_was_written(shell, monkeypatch):
    async def copy_and_fail(mirror, _):
        await mirror._write([[KeyWrite(b"a", b"1")]])
        raise Failure(3, "etcd_unavailable", "cannot read from etcd")

    monkeypatch.setattr(Mirror, "run", copy_and_fail)
    outcome = await shell("import", "--from-etcd", "etcd.test:2379")
    assert (outcome.code, "the import is incomplete: 1 key was written" in outcome.err) == (3, True)

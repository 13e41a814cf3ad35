"""bench: the figures, the histogram behind them, and its load processes."""

from __future__ import annotations

import math
from random import Random
from types import SimpleNamespace

import pytest
from hypothesis import given, strategies as st

from paxoskv.cli.verification import bench_operations
from paxoskv.cli.verification.bench import _merge, _shares
from paxoskv.cli.verification.bench_worker import Job, WorkerResults, _loop
from paxoskv.internal.histogram import Histogram
from paxoskv.kv import commands
from paxoskv.net import protocol
from tests.cli.conftest import Shell
from tests.client.fake import refuse

FIELDS = {
    "op",
    "clients",
    "ops",
    "errors",
    "seconds",
    "ops_per_s",
    "bytes_per_s",
    "p50_ms",
    "p99_ms",
    "p999_ms",
    "max_ms",
    "value_size",
    "nodes",
}
SHORT = ["--seconds", "0.2", "--warmup", "0", "--keys", "10", "-o", "json"]

latencies = st.lists(st.integers(0, 10**11), min_size=1, max_size=200)


def histogram_of(values: list[int]) -> Histogram:
    made = Histogram()
    for value in values:
        made.record(value)
    return made


@given(latencies, st.sampled_from([0.1, 50, 99, 99.9, 100]))
def test_a_percentile_is_at_most_a_bucket_above_the_true_one(values: list[int], percent: float) -> None:
    true_ns = sorted(values)[max(1, math.ceil(len(values) * percent / 100)) - 1]
    told_ns = histogram_of(values).percentile_ms(percent) * 1e6
    assert true_ns <= told_ns + 1e-3
    assert told_ns <= true_ns * (1 + 1 / 128) + 1


@given(latencies, latencies)
def test_histograms_of_two_processes_add_up_exactly(some: list[int], others: list[int]) -> None:
    merged = histogram_of(some)
    more = histogram_of(others)
    merged.merge(more.counts, more.max_ns)
    whole = histogram_of(some + others)
    assert (merged.counts, merged.max_ns, merged.count) == (whole.counts, whole.max_ns, len(some) + len(others))


def test_an_empty_histogram_has_no_latency() -> None:
    assert Histogram().percentile_ms(99) == 0


def test_clients_are_spread_evenly_and_all_different() -> None:
    shares = _shares(Job("e", "put", 7, 4, 1, 0, 1, 1, 1, 0), 3)
    assert [job.clients for job in shares] == [3, 2, 2]
    assert [job.connections for job in shares] == [2, 1, 1]
    assert len({job.seed for job in shares}) == 3


def test_the_puts_of_one_client_are_spread_over_all_keys() -> None:
    keys, kv = bench_operations.Keys(5), SimpleNamespace(put=lambda key, value: key)
    put = bench_operations.put(kv, keys, Random(1), 20)
    assert {put() for _ in range(100)} == {keys.key(number) for number in range(5)}


def test_a_gap_at_the_end_lowers_the_rate() -> None:
    tally = {"counts": {"100": 10}, "max_ns": 3_000_000_000, "errors": {"Unavailable": 1}, "ended_s": 103.0}
    figures = _merge([tally, {**tally, "max_ns": 5, "ended_s": 101.0}], start_s=100.0, seconds=2.0)
    assert (figures["ops"], figures["errors"], figures["seconds"]) == (20, 2, 3.0)
    assert figures["max_ms"] == 3000.0
    assert figures["ops_per_s"] == pytest.approx(6.7)


async def test_puts_from_two_processes_are_counted(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "put", "--clients", "4", "--processes", "2", "--value-size", "20", *SHORT)
    document = outcome.document
    assert outcome.code == 0
    assert document.keys() >= FIELDS
    assert (document["op"], document["clients"], document["nodes"], document["value_size"]) == ("put", 4, 3, 20)
    assert 0 < document["ops"] <= len(shell.nodes[0].store.applied)
    assert document["errors"] == 0
    assert document["bytes_per_s"] == pytest.approx(document["ops_per_s"] * 20, abs=1)
    assert 0 < document["p50_ms"] <= document["p99_ms"] <= document["p999_ms"] <= document["max_ms"]
    assert {len(args[1]) for _, _, _, _, *args in shell.nodes[0].store.applied} == {20}


async def test_gets_find_values(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "get", "--clients", "2", *SHORT)
    assert outcome.document["ops"] > 0
    assert shell.nodes[0].store.machine.keys == outcome.document["keys_left"] == 10


async def test_the_keys_that_are_left_are_counted_and_only_they_are_cleaned(shell: Shell) -> None:
    shell.seed({b"bench/%08d" % number: b"" for number in range(150)} | {b"bench/007": b"mine"})
    outcome = await shell("bench", "--op", "put", "--clients", "1", *SHORT[:-2])
    assert f"150 keys left under bench/: `paxoskv --endpoints {shell.endpoints} bench --clean`" in outcome.out.decode()
    assert "Missing option '--op'" in (await shell("bench", "--clean", "--keys", "5")).err
    assert (await shell("bench", "--clean")).out == b"150 keys deleted\n"
    document = (await shell("bench", "--op", "get", "--clients", "1", "--clean", *SHORT)).document
    assert (document["keys_left"], document["keys_deleted"]) == (0, 10)
    assert shell.keys(b"bench/") == [b"bench/007"]


@pytest.mark.parametrize(("given", "sessions"), [([], 2), (["--connections", "3"], 3), (["--connections", "99"], 9)])
async def test_clients_share_connections_and_each_of_them_ends_its_session(
    shell: Shell, given: list[str], sessions: int
) -> None:
    outcome = await shell("bench", "--op", "put", "--clients", "9", *SHORT, *given)
    assert outcome.document["connections"] == sessions
    assert shell.nodes[0].store.session_count == sessions
    assert shell.nodes[0].store.machine.sessions == 0


async def test_failures_are_counted_and_nothing_but_failures_is_exit_code_3(shell: Shell) -> None:
    for node in shell.nodes:
        node.always["get"] = refuse(protocol.BAD_REQUEST)
    outcome = await shell("bench", "--op", "get", "--clients", "1", *SHORT[:-2])
    assert outcome.code == 3
    assert b"0 operations" in outcome.out
    assert "no operation succeeded" in outcome.err


@pytest.mark.parametrize("op", ["get", "put"])
async def test_a_missing_write_permission_is_reported(shell: Shell, op: str) -> None:
    for node in shell.nodes:
        node.always["put"] = refuse(protocol.DENIED)
    assert (await shell("bench", "--op", op, "--clients", "1", *SHORT[:-2])).code == 77


async def test_nothing_but_failures_is_still_one_document(shell: Shell) -> None:
    for node in shell.nodes:
        node.always["put"] = refuse(protocol.BAD_REQUEST)
    outcome = await shell("bench", "--op", "put", "--clients", "1", *SHORT)
    assert (outcome.code, outcome.document["ops"]) == (3, 0)
    assert outcome.document["errors"] > 0
    assert "no operation succeeded" in outcome.err


@pytest.mark.parametrize("now_ns", [0, 3_000_000], ids=["from the warm-up", "after the end"])
async def test_an_operation_is_measured_after_a_long_pause(monkeypatch: pytest.MonkeyPatch, now_ns: int) -> None:
    latencies_ns = iter([4_000_000, 1_000])

    async def operation() -> None:
        nonlocal now_ns
        now_ns += next(latencies_ns)

    monkeypatch.setattr("paxoskv.cli.verification.bench_worker.time", SimpleNamespace(monotonic_ns=lambda: now_ns))
    tally = WorkerResults()
    await _loop(operation, 1_000_000, 2_000_000, tally)
    assert (tally.histogram.count, tally.histogram.max_ns) == (1, 4_000_000)


async def test_a_transaction_sets_three_keys(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "txn", "--clients", "2", *SHORT)
    assert (outcome.document["op"], outcome.document["errors"]) == ("txn", 0)
    _, _, _, _, compares, then, _ = shell.nodes[0].store.applied[0]
    assert (len(compares), len(then)) == (3, 3)


async def test_leases_are_granted_and_revoked(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "lease", "--clients", "2", *SHORT)
    assert outcome.document["ops"] > 0
    assert shell.nodes[0].store.machine.leases == 0


async def test_puts_are_measured_under_live_leases_which_end_afterwards(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "put", "--clients", "1", "--leases", "20", *SHORT)
    assert outcome.document["leases"] == 20
    puts = [fields[4] for fields in shell.nodes[0].store.applied if fields[0] == commands.PUT]
    assert len([key for key in puts if key.startswith(b"bench-lease/")]) == 20
    assert shell.nodes[0].store.machine.leases == 0
    assert shell.keys(b"bench-lease/") == []


async def test_watchers_of_everything_are_what_is_measured(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "watch", "--watchers", "3", "--clients", "1", *SHORT, "--seconds", "1.5")
    document = outcome.document
    assert document.keys() >= FIELDS
    assert (document["op"], document["watchers"], document["errors"]) == ("watch", 3, 0)
    assert min(document["ops"], document["puts_per_s"]) > 0
    assert document["p50_ms"] > 0
    assert sum(len(node.received("watch")) for node in shell.nodes) == 3


async def test_puts_are_measured_under_watchers_of_one_key_each(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "put", "--watchers", "4", "--clients", "1", *SHORT[:-2])
    assert b"with 1 clients, 4 watchers, values of" in outcome.out
    watched = [protocol.decode(payload)[2] for node in shell.nodes for payload in node.received("watch")]
    assert sorted(watched) == [b"bench/%08d" % number for number in range(4)]


async def test_watchers_need_values_that_tell_their_time(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "watch", "--value-size", "7", *SHORT)
    assert (outcome.code, outcome.document["code"]) == (2, "usage")


async def test_a_cluster_that_is_not_there_is_exit_code_3(shell: Shell) -> None:
    given = ["--endpoints", "127.0.0.1:1", "--timeout", "0.2"]
    outcome = await shell("bench", "--op", "put", "--clients", "1", *SHORT, *given)
    assert (outcome.code, outcome.document["code"]) == (3, "unavailable")


async def test_gets_whose_values_cannot_be_written_are_exit_code_3(shell: Shell) -> None:
    for node in shell.nodes:
        node.always["put"] = refuse(protocol.UNAVAILABLE)
    outcome = await shell("bench", "--op", "get", "--clients", "1", *SHORT, timeout_s=0.3)
    assert (outcome.code, outcome.document["code"]) == (3, "unavailable")


async def test_a_range_reads_all_keys(shell: Shell) -> None:
    outcome = await shell("bench", "--op", "range", "--clients", "1", *SHORT)
    assert shell.nodes[0].told_keys >= 10 * outcome.document["ops"] > 0
    assert outcome.document["bytes_per_s"] == round(outcome.document["ops_per_s"] * 10 * 256)

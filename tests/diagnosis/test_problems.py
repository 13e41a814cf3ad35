"""What is wrong with a cluster is told in words, case by case: statuses in, findings out."""

from __future__ import annotations

import time
from typing import Any

import msgspec
import pytest

from paxoskv.diagnosis.problems import BEHIND_SLOTS, ERROR, WARNING, Problem, problems, quota_use, verdict
from paxoskv.diagnosis.survey import MISMATCH, Survey, answered
from tests.diagnosis.rows import answering, gone


def found(*rows: dict[str, Any]) -> list[Problem]:
    return problems(Survey(rows))


def test_a_healthy_cluster_has_no_problems() -> None:
    picture = Survey((answering(1), answering(2), answering(3)))
    assert problems(picture) == []
    assert verdict(picture, []) == "All is well"


def expiring(whose: str, days: int) -> dict[str, Any]:
    lifetimes = {whose: {"start_s": 0.0, "end_s": 1e9 + days * 86_400}}
    return answering(3, certificate_lifetimes=lifetimes) | {"time_s": 1e9}


@pytest.mark.parametrize(
    ("row", "what", "remedy"),
    [
        (gone(3), "The node at 127.0.0.1:7303 does not answer", "Start it"),
        (gone(3), "The node at 127.0.0.1:7303 does not answer", "replaced or removed, remove its endpoint"),
        (gone(3, node=3), "Node 3 does not answer", "No other member may fail now. (the reason)"),
        (gone(3, "silent"), "The node at 127.0.0.1:7303 does not answer", "the network from here"),
        (gone(3, MISMATCH), "The node at 127.0.0.1:7303 does not answer", "certificates or version"),
        (gone(3, node=3, process="paused", log="d/n.log"), "Node 3 does not answer", "cluster resume 3 --dir d`"),
        (gone(3, node=3, process="down", log="a b/n.log"), "Node 3 does not answer", "cluster start 3 --dir 'a b'`"),
        (gone(3, node=3, process="down", quarantined=True), "Node 3 is in quarantine", "original files"),
        (answering(3, healthy=False, error="disk full"), "Node 3: disk full", "free some space"),
        (
            answering(3, healthy=False, error="node 3 began with no data", founded_otherwise=(1, 2)),
            "Node 3: node 3 began",
            "Mismatched initial states",
        ),
        (expiring("node", 12), "The certificate of node 3 expires in 12 days", "certs renew"),
        (
            expiring("node", 0),
            "The certificate of node 3 has expired",
            "certs renew",
        ),
        (
            expiring("authority", 40),
            "A CA expires in 40 days, which invalidates all its certificates",
            "Replacing the CA",
        ),
        (
            answering(3, fsync_p99_ms=140.2),
            "The disk of node 3 is slow: one sync in a hundred takes 140 ms",
            "dedicated disk",
        ),
        (answering(3, slow_sync_ms=500), "The disk of node 3 is slow: a sync takes 500 ms", "dedicated disk"),
        (answering(3, clock_ahead_s=-62.0), "The clock of node 3 is 62 s behind the others", "NTP"),
        (answering(3, applied_slot=4999 - BEHIND_SLOTS), "Node 3 is 1,001 slots behind", "catches up by itself"),
    ],
)
def test_one_node_has_a_problem(row: dict[str, Any], what: str, remedy: str) -> None:
    [problem] = found(answering(1), answering(2), row)
    assert problem.severity == WARNING
    assert problem.what.startswith(what)
    assert remedy in problem.remedy
    assert problem.nodes == ((3,) if row["node"] else ())


def test_different_versions_are_named() -> None:
    [problem] = found(answering(1, version="1.0"), answering(2, version="1.1"), answering(3))
    assert problem.what == "The nodes run different versions: 1.0 on node 1; 1.1 on node 2; an older one on node 3"
    assert (problem.nodes, problem.remedy[:21]) == ((1, 3), "Upgrade nodes 1, 3, s")


def test_the_node_that_was_left_out_of_an_upgrade_is_named() -> None:
    [problem] = found(answering(1, version="0.10.0"), answering(2, version="0.9.1"), answering(3, version="0.10.0"))
    assert (problem.nodes, problem.remedy[:14]) == ((2,), "Upgrade node 2")
    builds = [answering(node, version="0.2.0", commit="b" if node == 3 else "a") for node in (1, 2, 3)]
    [problem] = found(*builds)
    assert problem.what == "The nodes run different versions: 0.2.0+a on nodes 1, 2; 0.2.0+b on node 3"
    assert problem.nodes == (3,)


def test_clock_skew_between_two_nodes_names_both() -> None:
    [problem] = found(answering(1, clock_ahead_s=-1.0), answering(2, clock_ahead_s=4.0), gone(3))[1:]
    assert (problem.what, problem.nodes) == ("The clocks of nodes 1 and 2 are 5 s apart", (1, 2))


def test_the_clock_of_the_asking_host_may_be_the_wrong_one() -> None:
    assert found(*(answering(node, clock_ahead_s=3600.0 + node / 10) for node in (1, 2, 3))) == []


def test_the_clock_of_a_node_is_set_beside_ours() -> None:
    """The moment that a status tells lies halfway between question and answer."""
    row = answered("127.0.0.1:7301", {"time_s": time.time() + 60}, took_s=1.0)
    assert 60 <= row["clock_ahead_s"] <= 60.5
    assert "clock_ahead_s" not in answered("127.0.0.1:7301", {"version": "an older one"})


def test_a_lost_quorum_comes_first_then_who_is_missing() -> None:
    seen = found(gone(1), answering(2), gone(3))
    assert [(one.severity, one.what) for one in seen] == [
        (ERROR, "Only 1 of 3 members answer, but a quorum needs 2"),
        (ERROR, "The node at 127.0.0.1:7301 does not answer"),
        (ERROR, "The node at 127.0.0.1:7303 does not answer"),
    ]


def test_a_refused_client_does_not_report_the_cluster_as_down() -> None:
    """Without the right certificate we know only that the nodes run."""
    picture = Survey((gone(1), gone(2, MISMATCH), gone(3, MISMATCH)))
    seen = problems(picture)
    assert verdict(picture, seen) == "It is unknown whether the cluster accepts writes"
    assert seen[0].what.startswith("Only 0 of 3 members accept our connection")


def test_a_quorum_without_a_leader_is_an_error() -> None:
    [problem] = found(*(answering(node, role="follower", leader=0) for node in (1, 2, 3)))
    assert (problem.severity, problem.what) == (ERROR, "Enough members are running, but there is no leader")


def test_full_disks_keep_a_leader_from_choosing() -> None:
    full = {"healthy": False, "error": "disk full"}
    seen = found(answering(1), answering(2, **full), answering(3, **full))
    assert [one.what for one in seen] == [
        "Node 1 leads, but too few members are healthy: a quorum needs 2",
        "Node 2: disk full",
        "Node 3: disk full",
    ]


def test_different_digests_are_an_error() -> None:
    [problem] = found(answering(1), answering(2), answering(3, digest="other"))
    assert (problem.severity, problem.what, problem.nodes) == (ERROR, "Nodes 1 and 3 hold different states", (1, 3))


@pytest.mark.parametrize("who_knows", [1, 3])
def test_different_founding_states_are_not_also_reported_as_different_digests(who_knows: int) -> None:
    """Each of the two may be the only one that has heard of it."""
    apart = {1: (3,), 3: (1,)}
    rows = [
        answering(node, digest=f"of {node}", founded_otherwise=apart[node] * (node == who_knows)) for node in (1, 3)
    ]
    assert found(*rows) == []


def test_nodes_of_two_clusters_are_not_compared() -> None:
    [problem] = found(answering(1), answering(2), answering(3, cluster="c2", digest="other"))
    assert problem.what == "The nodes belong to 2 clusters: c1, c2"


@pytest.mark.parametrize(
    ("cluster", "addresses", "is_reported"),
    [("c2", "a:1 b:7", True), ("c2", "a:1 b:2", False), ("c2", "c:1 d:2", False), ("c1", "a:1 b:7", False)],
    ids=["typo", "other token", "unrelated cluster", "member has moved"],
)
def test_cluster_lists_that_differ_are_named_first(cluster: str, addresses: str, is_reported: bool) -> None:
    def members(addresses: str) -> list[dict[str, Any]]:
        numbered = enumerate(addresses.split(), 1)
        return [{"node": node, "part": "voter", "address": one, "endpoint": "", "behind": 0} for node, one in numbered]

    told = found(answering(1, members=members("a:1 b:2")), answering(2, cluster=cluster, members=members(addresses)))
    lists = [problem for problem in told if "lists differ" in problem.what]
    assert lists == told[:1] * is_reported
    assert all(one.what.endswith("node 1 has 1=a:1,2=b:2, and node 2 has 1=a:1,2=b:7") for one in lists)


def test_a_node_that_tells_nonsense_ends_nothing() -> None:
    assert found(answering(1), answering(2), answering(3, commit_slot="many", applied_slot=None)) == []


@pytest.mark.parametrize(("used", "severities"), [(79, []), (80, [WARNING]), (100, [ERROR])])
def test_the_use_of_the_quota_is_a_problem_from_80_percent_on(used: int, severities: list[str]) -> None:
    quota = {"quota_bytes": 100_000_000, "quota_used_bytes": used * 1_000_000, "quota_exceeded": used == 100}
    survey = Survey((answering(1, quota_node=2, **quota), answering(2), answering(3, quota_bytes="many")))
    assert [problem.severity for problem in problems(survey)] == severities
    assert f"{used} % of the quota is used ({used}.0 MB of 100.0 MB)" in quota_use(survey)


def test_problems_are_plain_text_which_the_page_can_encode() -> None:
    [problem] = problems(Survey((answering(1, quota_bytes=2_000_000, quota_used_bytes=1_700_000),)))
    assert b"`paxoskv ls --by-size`" in msgspec.json.encode(problem._asdict())

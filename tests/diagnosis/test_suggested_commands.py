"""Every remedy has a command, and none advises a restart that would cost the quorum, whatever else is wrong."""

import re
from itertools import combinations

import pytest

from paxoskv.diagnosis import problems, quota, suggested_commands
from paxoskv.diagnosis.survey import Survey
from tests.diagnosis.worlds import CUT_OFF, DEAD, FULL, WELL, World, endpoint

FULL_STORE = {"quota_bytes": 8_000_000, "quota_used_bytes": 8_000_000, "quota_exceeded": True}
TROUBLES = {
    "no memory for a higher quota": FULL_STORE | {"quota_safe_bytes": 8_000_000},
    "memory for a higher quota": FULL_STORE | {"quota_safe_bytes": 90_000_000},
    "a quota of an older version": FULL_STORE,
    "a quota above the memory": FULL_STORE | {"quota_safe_bytes": 2_000_000, "quota_is_set": True},
    "short of memory": FULL_STORE | {"short_of_memory": [1]},
    "a limit of a node": {"limits": [{"name": "watches_max", "used": 9, "limit": 10, "node": 1}]},
    "a limit of the cluster": {"limits": [{"name": "leases_max", "used": 9, "limit": 10}]},
    "another version": {"version": "9.0"},
    "no rollback": {"can_downgrade": False},
    "a slow disk": {"fsync_p99_ms": 500.0},
    "a certificate": {
        "time_s": 1e9,
        "certificate_lifetimes": {whose: {"start_s": 0.0, "end_s": 1e9} for whose in ("node", "authority")},
    },
    "a clock": {"clock_ahead_s": 60.0},
    "another state": {"digest": "other"},
}
"""What node 1 reports in addition."""


STATES = {
    1: [()],
    2: [(WELL,), (DEAD,)],
    3: [(WELL,), (DEAD,), (CUT_OFF,), (FULL,), (DEAD, DEAD)],
    5: [(DEAD,), (DEAD, FULL)],
}
"""For each number of voters, the states of the last ones. The others are well."""


def survey_of(world, *troubles):
    rows = [{"clock_ahead_s": 0.0, **world.answer(endpoint(node)), "node": node} for node in world.members]
    for trouble in troubles:
        rows[0] |= TROUBLES[trouble]
    return Survey(tuple(rows))


def restarts(survey):
    remedies = " ".join(problem.remedy for problem in problems.problems(survey))
    return set(map(int, re.findall(r"`systemctl restart paxoskv@(\d+)`", remedies)))


@pytest.mark.parametrize("size", STATES)
def test_every_pair_of_troubles_gets_commands_and_only_safe_restarts(size):
    advised = 0
    for states in STATES[size]:
        voters = dict(enumerate([WELL] * (size - len(states)) + list(states), 1))
        for troubles in combinations(TROUBLES, 2):
            survey = survey_of(World(voters), *troubles)
            assert [one.remedy for one in problems.problems(survey) if not re.search("`.+`", one.remedy)] == []
            for node in restarts(survey):
                advised += 1
                assert sum(state == WELL for other, state in voters.items() if other != node) > size // 2
    assert bool(advised) == (size > 2)


def test_a_full_store_with_a_dead_node_names_the_dead_node_before_any_restart():
    survey = survey_of(World({1: WELL, 2: WELL, 3: DEAD}), "no memory for a higher quota")
    assert "First bring back node 3, because a restart of node 1 would stop" in problems.problems(survey)[0].remedy
    assert restarts(survey_of(World({1: WELL, 2: WELL, 3: WELL}), "no memory for a higher quota")) == {1}


def test_each_of_several_restarts_says_to_ask_again_before_the_next():
    survey = survey_of(World({1: WELL, 2: WELL, 3: WELL}), "a slow disk")
    survey.rows[1].update(TROUBLES["a slow disk"])
    assert restarts(survey) == {1, 2}
    assert all("Run `paxoskv doctor` again before" in problem.remedy for problem in problems.problems(survey))


def test_no_quota_is_advised_that_an_older_voter_would_refuse():
    survey = survey_of(World({1: WELL, 2: WELL, 3: WELL}), "memory for a higher quota")
    assert "limit set" not in problems.problems(survey)[0].remedy


def test_a_higher_quota_is_advised_as_far_as_the_memory_holds_it():
    survey = survey_of(World({1: WELL, 2: WELL, 3: DEAD}), "memory for a higher quota")
    survey.rows[1]["quota_safe_bytes"] = 12_500_000
    assert "`paxoskv limit set quota_bytes 12MB`. Check first that node 3" in problems.problems(survey)[0].remedy
    assert [doubt[:20] for doubt in quota.doubts(survey, 13_000_000)] == [
        "The memory of node 2",
        "Node 3 does not repo",
    ]


@pytest.mark.parametrize("size", [1, 2, 3])
def test_two_voters_get_a_note(size):
    survey = survey_of(World(dict.fromkeys(range(1, size + 1), WELL)))
    assert (problems.pair_of_voters(survey) is not None) == (size == 2)


@pytest.mark.parametrize(("address", "words"), [("a:1", "a 1"), ("[::1]:2", "::1 2"), (None, "HOST PORT")])
def test_the_command_that_tries_a_port_has_the_host_as_nc_takes_it(address, words):
    assert suggested_commands.probe(address) == f"nc -vz {words}"

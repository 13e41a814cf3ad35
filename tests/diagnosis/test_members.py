"""Who takes part is judged by what the members see of one another, whatever list of endpoints we have."""

from __future__ import annotations

from itertools import product

import pytest

from paxoskv.diagnosis.problems import ERROR, heading, problems
from paxoskv.diagnosis.survey import Survey
from tests.diagnosis.worlds import CUT_OFF, DEAD, FULL, WELL, World, ask, endpoint

ALL = [endpoint(node) for node in (1, 2, 3)]
STATES = (WELL, DEAD, CUT_OFF, FULL)


@pytest.mark.parametrize("voters", list(product(STATES, repeat=3)), ids=lambda states: "-".join(states))
def test_every_combination_of_voters_learners_and_lists(
    voters: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    """What is said depends on the members alone: on each that answers, and not on which endpoints we know."""
    states = dict(enumerate(voters, start=1))
    for learner, former, short in product((None, WELL, DEAD), (None, WELL, DEAD), (False, True)):
        learners = {} if learner is None else {5: learner}
        world = World(states, learners, {} if former is None else {4: former})
        endpoints = [endpoint(node) for node, state in states.items() if state in (WELL, FULL)]
        if not endpoints:
            continue
        endpoints = endpoints[:1] if short else [*ALL, *map(endpoint, world.former)]
        picture, found = ask(world, endpoints, monkeypatch)
        unwell = {node for node, state in states.items() if state != WELL}
        serves = 3 - len(unwell) >= 2
        assert picture.serves == serves, heading(picture, found)
        assert ("may fail" in heading(picture, found)) == serves
        assert picture.leader == (world.leader or None)
        assert picture.failure_tolerance == (1 if not unwell else 0)
        assert [one.severity == ERROR for one in found if not one.nodes] == [True] * (not serves) + [False] * (
            former == DEAD and not short
        )
        away = {5} if learner == DEAD else set()
        named = sorted(node for one in found for node in one.nodes)
        away |= {4} if former == WELL and not short else set()
        if serves:
            assert named == sorted(unwell | away), found
        else:  # of two that do not reach each other either may be called cut off
            assert {*named} >= away | {node for node in unwell if states[node] != CUT_OFF}, found
        for one in found:
            assert ("more" in one.remedy or "No other" in one.remedy) == (serves and bool(unwell & set(one.nodes)))
        if not short:
            assert "start it" not in " ".join(one.remedy for one in found if endpoint(4) in one.what + one.remedy)


@pytest.mark.parametrize(
    ("world", "endpoints", "says"),
    [
        pytest.param(
            World({1: WELL, 2: WELL, 3: WELL}),
            [*ALL[:2], "10.0.0.33:7300"],
            [("No member serves clients at 10.0.0.33:7300", "Correct the list")],
            id="a mistyped endpoint is no dead node",
        ),
        pytest.param(
            World({1: WELL, 2: WELL, 3: DEAD}),
            ALL[:1],
            [("Node 3 does not answer", "No other member may fail now")],
            id="one endpoint tells of all members",
        ),
        pytest.param(
            World({1: WELL, 2: WELL, 4: WELL}, former={3: DEAD}),
            ALL,
            [("No member serves clients at 10.0.0.3:7300", "or was removed")],
            id="a list from before a replacement",
        ),
        pytest.param(
            World({1: WELL, 2: WELL, 3: DEAD}, learners={4: WELL}),
            [*ALL, endpoint(4)],
            [("Node 3 does not answer", "No other member may fail now")],
            id="a learner is no help",
        ),
        pytest.param(
            World({1: WELL, 2: WELL, 3: CUT_OFF}),
            ALL,
            [("Node 3 is running, but the other members cannot reach it", "They connect to 10.0.0.3:7400")],
            id="a voter that listens at an address from before",
        ),
        pytest.param(
            World({1: WELL, 2: WELL, 3: WELL}, apart=[(2, 3)]),
            ALL,
            [("Nodes 2 and 3 do not reach each other", "No other member may fail now")],
            id="a link between two followers",
        ),
        pytest.param(
            World({1: WELL, 2: WELL, 3: DEAD}, forgotten=[3]),
            ALL,
            [("Node 3 does not answer", "Its port refuses connections. Start it")],
            id="a member that nobody has heard of since it ended",
        ),
        pytest.param(
            World({1: WELL, 2: WELL, 3: WELL, 4: WELL, 5: DEAD}),
            ALL,
            [("Node 5 does not answer", "1 more may fail")],
            id="five nodes",
        ),
    ],
)
def test_each_situation_gets_its_problems_and_remedies(
    world: World, endpoints: list[str], says: list[tuple[str, str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    picture, found = ask(world, endpoints, monkeypatch)
    assert len(found) == len(says), found
    for one, (what, remedy) in zip(found, says, strict=True):
        assert one.what == what
        assert remedy in one.remedy
    assert picture.serves


def test_a_leader_of_former_members_is_not_named() -> None:
    """Its ballot may be the higher one."""
    world = World({1: WELL, 2: WELL, 4: WELL}, former={3: WELL})
    rows = [world.answer(endpoint(node)) for node in (1, 2, 4)]
    old = {**world.answer(endpoint(3)), "role": "leader", "ballot": (9, 3), "healthy": True}
    assert Survey((*rows, old)).leader == 1


def test_a_survey_ignores_a_malformed_list_of_members() -> None:
    row = World({1: WELL, 2: WELL, 3: WELL}).answer(endpoint(1))
    for members in ("many", [1, 2], [{"node": "1"}], {"node": 1}, None, [{}]):
        picture = Survey(({**row, "members": members, "gaps": members, "failure_tolerance": "all"},))
        assert picture.members == ()
        problems(picture)
        heading(picture, [])


THREE = dict.fromkeys((1, 2, 3), WELL)


def test_a_leader_that_completes_no_write_is_named_but_does_not_serve(monkeypatch):
    stuck = {"healthy": False, "can_write": False, "error": "the disk hangs", "slow_sync_ms": 9000}
    picture, found = ask(World(THREE, changed={1: stuck}), ALL, monkeypatch)
    assert heading(picture, found).startswith("The cluster takes no writes: node 1 leads, but completes no writes")
    assert picture.document()["leader"] is None, "scripts take that for an outage"
    assert [one.what for one in found] == ["Node 1 leads, but completes no writes", "Node 1: the disk hangs"]


def test_unhealthy_nodes_that_take_part_in_writes_serve(monkeypatch):
    sick = {"healthy": False, "can_write": True, "error": "no checkpoint"}
    picture, found = ask(World(THREE, changed=dict.fromkeys(THREE, sick)), ALL, monkeypatch)
    assert (picture.serves, picture.leader) == (True, 1)
    assert [one.severity for one in found] == ["warning"] * 3


@pytest.mark.parametrize("are_ports_open", [False, True])
@pytest.mark.parametrize(
    ("voters", "apart"),
    [(THREE | {3: CUT_OFF}, ()), (dict.fromkeys(THREE, CUT_OFF), ()), (THREE, [(2, 3)])],
    ids=["one is unreachable", "no leader", "a gap"],
)
def test_the_remedy_is_about_the_link_if_the_peer_ports_are_open(voters, apart, are_ports_open, monkeypatch):
    connected = {node: {"peers": sorted({*THREE} - {node}) if are_ports_open else []} for node in THREE}
    _, found = ask(World(voters, apart=apart, changed=connected), ALL, monkeypatch)
    assert {("MTU" in one.remedy, "nc -vz" in one.remedy) for one in found} == {(are_ports_open, not are_ports_open)}


APART = {"healthy": False, "can_write": False, "error": "node 3 began with other data", "founded_otherwise": (1, 2)}
NO_ROOM = {"healthy": False, "can_write": False, "error": "journal.db cannot grow: disk full, free space in /data"}
NO_ROOM_FOR_STATE = NO_ROOM | {"error": "the disk of /data has 1.0 MB free: free space there or raise its disk quota"}
HIDDEN = {"loopback_peer": "127.0.1.1"}


def blames_the_network(found) -> bool:
    return any(word in one.remedy for one in found for word in ("nc -vz", "MTU", "firewall", "member move"))


@pytest.mark.parametrize("concerned", [(3,), (2, 3), (1, 2, 3)])
@pytest.mark.parametrize(
    ("fields", "says"), [(APART, "Mismatched initial states"), (HIDDEN, "/etc/hosts"), (NO_ROOM, "free some space")]
)
def test_the_network_is_not_blamed_for_a_cause_that_a_node_reports(fields, says, concerned, monkeypatch):
    world = World(THREE | dict.fromkeys(concerned, CUT_OFF), changed=dict.fromkeys(concerned, fields))
    picture, found = ask(world, ALL, monkeypatch)
    assert not blames_the_network(found), found
    assert [one.nodes for one in found if says in one.remedy] == [(node,) for node in concerned]
    if fields is not NO_ROOM:
        assert says in found[0].remedy
        assert (found[0].severity == ERROR) == (not picture.serves) == (len(concerned) > 1)
        assert picture.serves or "continue without it" not in found[0].remedy


@pytest.mark.parametrize("fields", [APART, HIDDEN, NO_ROOM, NO_ROOM_FOR_STATE])
def test_the_network_is_still_blamed_for_the_other_nodes(fields, monkeypatch):
    _, found = ask(World(dict.fromkeys(THREE, CUT_OFF), changed={3: fields}), ALL, monkeypatch)
    assert [one.nodes for one in found if blames_the_network([one])] == [(), (2,)]


def test_a_full_leader_gets_no_advice_about_links(monkeypatch):
    """It belongs to the matching majority, so its disk is its only problem."""
    _, found = ask(World(THREE, changed={1: NO_ROOM | {"founded_otherwise": (3,)}}), ALL, monkeypatch)
    assert not blames_the_network(found), found
    assert "free some space" in found[-1].remedy


def test_a_loopback_address_that_the_others_reach_is_no_problem(monkeypatch):
    changed = {node: {"peers": sorted({*THREE} - {node}), **HIDDEN} for node in THREE}
    assert ask(World(THREE, changed=changed), ALL, monkeypatch)[1] == []


@pytest.mark.parametrize(("host", "is_suspect"), [("kv1", True), ("localhost", False), ("10.0.0.1", False)])
def test_a_refusal_at_a_name_may_come_from_its_loopback_address(host, is_suspect, monkeypatch):
    _, found = ask(World(THREE), [f"{host}:1"], monkeypatch)
    assert ("/etc/hosts" in found[-1].remedy) == is_suspect

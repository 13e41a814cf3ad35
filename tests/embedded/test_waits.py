"""A replica that cannot know what to do waits, and says why. The simulator's `test_guesses.py` has the rest."""

import asyncio
import logging
import re
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

import paxoskv
from paxoskv.client.arguments import parse_endpoint
from paxoskv.embedded import (
    __main__ as process,
    bootstrap_peer_port,
    client,
    client_routing,
    identity,
    node_supervisor,
    readiness,
)
from paxoskv.embedded.control import Greeting, to_options
from paxoskv.embedded.found_or_join import Founding
from paxoskv.net.peers.founding_messages import Question
from paxoskv.net.wire_error_strings import OTHER_TOKEN
from paxoskv.node.members import waits
from paxoskv.node.members.waits import Reminder, State, Unready
from paxoskv.node.peers.handshake import REMOVED_REMEDY, rolled_back
from paxoskv.node.runtime.exits import NOT_YET, QUARANTINED
from tests.embedded.conftest import PATIENCE_S, serve
from tests.manual import ROOT
from tests.support import eventually

A, B, C = (f"127.0.0.1:{port}" for port in range(7401, 7404))


def test_every_state_is_reached_by_a_test():
    text = Path(__file__).read_text() + (ROOT / "tests/verification/simulator/test_guesses.py").read_text()
    assert set(re.findall(r"State\.([A-Z]+)", text)) == set(State.__members__)


@pytest.mark.parametrize("state", State, ids=lambda state: state.name)
def test_a_state_that_lasts_gets_a_warning_every_minute(state, caplog):
    reminder = Reminder()
    for second in range(90):
        reminder.note(None if second in (4, 79) else Unready(state, f"cause {second}"), second)
    warned_at = [10, 70, 85]
    assert caplog.record_tuples == [
        (waits.__name__, logging.WARNING, f"this replica is not ready: cause {at}. {state.value}") for at in warned_at
    ]


async def test_a_founder_that_cannot_reach_a_replica_is_named_by_that_replica(members, monkeypatch, caplog):
    monkeypatch.setattr(bootstrap_peer_port, "reminding", partial(waits.reminding, quiet_s=0))
    port = bootstrap_peer_port.FoundingPort(to_options("d", members[1], members[:2], {}).provisional(), str, "", Mock())
    await asyncio.wait_for(port.decide(Mock(), lambda: not caplog.messages), PATIENCE_S)
    assert caplog.messages[0].endswith(f"{members[0]} needs all members to found a cluster. {State.FOUNDING.value}")


@pytest.mark.parametrize(("listed", "state"), [([A, B], State.JOINING), ([A], State.SURPLUS)], ids=["listed", "not"])
async def test_a_replica_that_waits_to_join_repeats_the_last_answer(data, monkeypatch, caplog, listed, state):
    monkeypatch.setattr(identity, "reminding", partial(waits.reminding, quiet_s=0))
    monkeypatch.setattr(identity.Replica, "_check", AsyncMock())
    options = to_options(data, B, listed, {})
    replica = identity.Replica(options, B, options.values, Mock())
    async with replica._joining({}):
        replica._report("no leader")
        await asyncio.sleep(0)
    assert caplog.messages == ["no leader", f"this replica is not ready: no leader. {state.value}"]
    async with replica._joining({}):
        replica._report(OTHER_TOKEN)
        replica._report("nobody listens there")
        await asyncio.sleep(0)
    assert caplog.messages[-1] == f"this replica is not ready: {OTHER_TOKEN}. {state.value}"


async def test_a_worker_warns_of_a_node_that_does_not_start_or_answer(members, monkeypatch, caplog):
    options = to_options("d", A, None, {})
    node = Mock(started=Future(), ended=Future(), is_released=False, refusal=None)
    node.greeting = Greeting(options, members[0], members[0], options.generation)
    node.ended.set_result(None)
    monkeypatch.setattr(client, "NodeSupervisor", lambda *_: node)
    monkeypatch.setattr(readiness, "SILENT_S", 0)
    asyncio.get_running_loop().call_soon(node.started.set_result, None)
    async with paxoskv.serve("d", me=A) as kv:
        assert not await kv.ready()
    starting, silent = (one for one in caplog.messages if one.endswith(State.SILENT.value))
    assert ("is still starting" in starting, "does not serve" in silent) == (True, True)


@pytest.mark.parametrize(("listed", "words"), [([A], ""), ([A, B], "two replicas"), ([A, B, C], ""), ([B], "me is")])
def test_a_list_of_two_and_a_list_without_me_get_a_warning(caplog, listed, words):
    process._check_list(to_options("d", A, listed, {}))
    assert [message.startswith(words) for message in caplog.messages] == [True] * bool(words)


@pytest.mark.parametrize(
    ("code", "words", "listed", "is_told"),
    [
        (QUARANTINED, rolled_back(1, 5, 9), [A, B, C], True),
        (QUARANTINED, "the only journal is damaged", [A], False),
        (QUARANTINED, REMOVED_REMEDY, [A, B, C], False),
        (NOT_YET, "the disk is full", [A, B, C], False),
    ],
    ids=["rolled back", "alone", "removed", "full"],
)
def test_only_a_directory_that_others_can_replace_is_to_be_moved_away(code, words, listed, is_told):
    failure = node_supervisor._Run(Mock(), Mock(exit_code=code), last_words=[words]).failure(
        to_options("/d", A, listed, {})
    )
    assert str(failure) == words + is_told * ". To replace this replica, move /d away while a majority of members runs"


@pytest.mark.parametrize("form", [paxoskv, paxoskv.sync])
def test_a_list_may_omit_me_only_for_a_member(tmp_path, form):
    with pytest.raises(paxoskv.ConfigError, match='must be "new" or "existing", not True'):
        form.serve(tmp_path, initial_cluster_state=True)
    with pytest.raises(paxoskv.ConfigError, match=r"not in members.*initial_cluster_state"):
        form.serve(tmp_path, me=B, members=[A])
    form.serve(tmp_path, me=B, members=[A], initial_cluster_state="existing")
    identity.save_charter(tmp_path / identity.FOUNDED_NAME, to_options(tmp_path, B, [A, B], {}).provisional())
    form.serve(tmp_path, me=B, members=[A])
    with pytest.raises(paxoskv.ConfigError, match=f"not in members.*a member as {B}"):
        form.serve(tmp_path, me=C, members=[A], initial_cluster_state="existing")


def test_a_reload_applies_a_list_that_differs_only_in_me():
    assert to_options("d", B, [A], {}).generation != to_options("d", B, [A, B], {}).generation


def test_a_replica_whose_cluster_exists_gives_the_founder_no_ticket():
    founding = Founding(2, [1], str, "", Mock(), AsyncMock())
    founding.may_found = False
    assert founding.answer(Question("", 1, 2)) == ("", "", 'it is empty too, and has initial_cluster_state="existing"')


async def test_a_client_with_a_token_does_not_use_a_cluster_without_one_that_is_listed_by_mistake(monkeypatch):
    async def check(*addresses, part="voter"):
        status = {"members": [{"address": address, "part": part} for address in addresses]}
        monkeypatch.setattr(client_routing, "node_status", AsyncMock(return_value=status))
        await client_routing.ReplicaRoutes(options, Mock(greeting=None), None, 1).check(parse_endpoint(B))

    options = to_options("d", A, [A, B], {"cluster_token": "staging"})
    await check(B)
    await check(A, B, C)
    with pytest.raises(paxoskv.Unavailable, match="cluster_token"):
        await check(B, C)
    with pytest.raises(paxoskv.Unavailable, match="cluster_token"):
        await check(A, B, C, part="learner")


@pytest.mark.cluster
async def test_a_client_with_another_token_does_not_use_a_cluster_whose_members_it_all_lists(data, members):
    async def check(token):
        options = to_options("d", members[1], members[:3], {"cluster_token": token})
        await client_routing.ReplicaRoutes(options, Mock(greeting=None), None, PATIENCE_S).check(
            parse_endpoint(kv.endpoint)
        )

    async with serve(data, members, me=members[0], cluster_token="production") as kv:
        await eventually(kv.ready, PATIENCE_S)
        await check("production")
        await check(None)
        with pytest.raises(paxoskv.Unavailable, match=OTHER_TOKEN):
            await check("staging")
    async with serve(data, members, me=members[0], cluster_token="later") as kv:
        await eventually(kv.ready, PATIENCE_S)
        await check("production")
        await check("later")
        with pytest.raises(paxoskv.Unavailable, match=OTHER_TOKEN):
            await check("staging")


@pytest.mark.cluster
async def test_an_empty_directory_founds_only_a_new_cluster_and_says_so(data, members, caplog):
    with pytest.raises(paxoskv.NodeFailure, match="is empty, but initial_cluster_state"):
        await serve(data, members, initial_cluster_state="existing").open()
    async with serve(data, members, me=members[0], initial_cluster_state="existing"):
        await eventually(lambda: State.SEEKING.value in caplog.text, PATIENCE_S)
    assert not (data / "journal.db").exists()
    async with serve(data, members, me=members[0]) as kv:
        await eventually(kv.ready, PATIENCE_S)
    assert [one.levelname for one in caplog.records if one.message.startswith("founded a new")] == ["WARNING"]

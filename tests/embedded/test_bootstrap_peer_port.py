"""The peer port of an empty replica, on real sockets (P59)."""

import asyncio
from contextlib import closing, suppress
from unittest.mock import Mock

import pytest

from paxoskv.embedded import bootstrap_peer_port
from paxoskv.embedded.control import to_options
from paxoskv.embedded.found_or_join import Outcome
from paxoskv.kv.members import VOTER
from paxoskv.net.dialling import Dialler
from paxoskv.net.frames import frame
from paxoskv.net.peers.founding_messages import Question
from paxoskv.net.peers.handshake import Hello, RosterSnapshot
from paxoskv.node.settings import parse_address
from paxoskv.storage.errors import DiskFull
from tests.certificates import Certificates
from tests.embedded.conftest import PATIENCE_S
from tests.support import eventually


@pytest.fixture
def port_of(members, monkeypatch):
    """Return a function that makes the port of one of two replicas."""

    def port_of(number, save=lambda nonce: None, **settings):
        config = to_options("d", members[number - 1], members[:2], settings).provisional()
        return bootstrap_peer_port.FoundingPort(config, "0{:.8}".format, "", save)

    for name in ("LISTEN_S", "QUIET_S"):
        monkeypatch.setattr(bootstrap_peer_port, name, 0)
    monkeypatch.setattr(bootstrap_peer_port, "RETRY_S", 0.01)
    return port_of


def deciding(port, is_empty=lambda: True):
    return asyncio.create_task(asyncio.wait_for(port.decide(lambda: None, is_empty), PATIENCE_S))


async def test_the_founder_waits_for_the_other_replica_and_says_so_once(port_of, caplog):
    saved, looks = [], []
    founder = deciding(port_of(1, saved.append), lambda: looks.append(None) or True)
    await eventually(lambda: len(looks) > 3, PATIENCE_S)
    assert (caplog.text.count("waiting for all members"), saved) == (1, [])
    other = deciding(port_of(2, saved.append), lambda: not founder.done())
    assert (await founder, await other) == (Outcome.FOUND, None)
    assert saved[-1] == saved[-2]


async def test_a_pledge_that_cannot_be_saved_ends_its_replica_and_founds_nothing(port_of):
    other = deciding(port_of(2, Mock(side_effect=DiskFull("full"))))
    founder = deciding(port_of(1), lambda: not other.done())
    with pytest.raises(DiskFull):
        await other
    assert await founder is None


@pytest.mark.parametrize("is_listed", [True, False])
async def test_an_empty_replica_joins_only_a_cluster_that_lists_its_address(port_of, members, is_listed):
    port, addresses = port_of(1), [members[3], members[0 if is_listed else 4]]
    roster = RosterSnapshot(9, 2, tuple((node, VOTER, address, "") for node, address in enumerate(addresses, 1)))
    port._reply(Mock(), Hello("c1", 1, "life", "", 2, {}, 1, roster=roster).encode())
    assert await deciding(port, lambda: False) is (Outcome.JOIN if is_listed else None)
    assert port.members == [members[1], members[3]][: 1 + is_listed]


async def test_the_founder_first_listens_for_a_cluster_that_it_does_not_list(port_of, monkeypatch):
    monkeypatch.setattr(bootstrap_peer_port, "LISTEN_S", PATIENCE_S)
    founder = deciding(port_of(1), lambda: pytest.fail("it asks at once"))
    looks = iter([True] * 3)
    assert await deciding(port_of(2), lambda: next(looks, False)) is None
    assert founder.cancel()
    with suppress(asyncio.CancelledError):
        await founder


@pytest.mark.parametrize(("name", "is_refused"), [("node-2", False), ("client-ana", True)])
async def test_only_the_certificate_of_a_node_gets_an_answer(port_of, members, tmp_path, name, is_refused):
    certificates, is_listening = Certificates(tmp_path), asyncio.Event()
    asker, other = (port_of(node, **certificates.settings(node)) for node in (1, 2))
    asker._diallers[2] = Dialler(*parse_address(members[1]), certificates.client(name))
    waiting = asyncio.create_task(other.decide(is_listening.set, is_listening.is_set))
    await is_listening.wait()
    answer = await asker._ask(Question("0", 1, 2))
    is_listening.clear()
    assert (bool(answer.problem), not answer.ticket, await waiting) == (is_refused, is_refused, None)


async def test_a_member_that_starts_a_moment_later_gets_no_warning(port_of, monkeypatch, caplog):
    monkeypatch.setattr(bootstrap_peer_port, "QUIET_S", PATIENCE_S)
    looks = iter([True] * 2)
    assert (await deciding(port_of(1), lambda: next(looks, False)), caplog.messages) == (None, [])


async def test_a_member_is_asked_by_its_route_and_a_closed_connection_is_a_problem(port_of, members):
    async def hang_up(reader, writer):
        asked.append(await reader.read(1))
        writer.close()

    asked = []
    async with await asyncio.start_server(hang_up, *parse_address(members[2])):
        answer = await port_of(1, routes={2: members[2]})._ask(Question("0", 1, 2))
    assert (len(asked), bool(answer.problem), "does not answer" in answer.problem) == (1, True, False)


async def test_nonsense_ends_its_connection_and_the_decision_ends_the_others(port_of, members, caplog):
    is_listening = asyncio.Event()
    waiting = asyncio.create_task(port_of(2).decide(is_listening.set, is_listening.is_set))
    await is_listening.wait()
    (idle, first), (wrong, second) = [await asyncio.open_connection(*parse_address(members[1])) for _ in range(2)]
    with closing(first), closing(second):
        second.write(frame(b"\x01"))
        assert (await asyncio.wait_for(wrong.read(), PATIENCE_S), waiting.done()) == (b"", False)
        is_listening.clear()
        assert (await waiting, await asyncio.wait_for(idle.read(), PATIENCE_S)) == (None, b"")
    assert {record.levelname for record in caplog.records} <= {"WARNING"}

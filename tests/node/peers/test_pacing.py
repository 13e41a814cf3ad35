"""A connection to a peer is paced from TCP's first repeated packet until it closes (P84)."""

import socket
import struct
from dataclasses import replace

import pytest

from paxoskv.internal import tcp_progress
from paxoskv.net import protocol
from paxoskv.net.peers import link
from paxoskv.net.peers.paxos_codec import encode
from paxoskv.paxos.messages import PreVote
from tests.node.peers.meshes import Node, Peer
from tests.nodes import PATIENCE_S, Running, config_in
from tests.support import LOOPBACK, eventually

IP_MINTTL = 21
"""The socket drops packets with a lower TTL."""
RATE = struct.Struct("l")
NO_LIMIT = -1


def rate_limit(transport):
    sock = transport.get_extra_info("socket")
    return RATE.unpack(sock.getsockopt(socket.SOL_SOCKET, 47, RATE.size))[0]


def is_paced(node):
    node.mesh.check_losses()
    return rate_limit(node.mesh.links[2]._stream._transport) != NO_LIMIT


async def lose_a_packet(node, peer):
    """Let the peer's kernel drop a message until TCP has repeated it, and wait for its arrival."""
    [receiver] = (writer.get_extra_info("socket") for writer in peer._writers)
    receiver.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 255)
    node.mesh.send(2, PreVote(0))
    await eventually(lambda: tcp_progress.repeated_packets(node.mesh.links[2]._stream._transport) > 0)
    receiver.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 0)
    await eventually(lambda: protocol.decode(encode(PreVote(0))) in peer.got)


@pytest.mark.linux
async def test_a_lost_packet_paces_the_connection_without_limiting_its_rate(node: Node, peer: Peer):
    await lose_a_packet(node, peer)
    assert is_paced(node)
    assert rate_limit(node.mesh.links[2]._stream._transport) % (1 << 32) > 4_000_000_000


@pytest.mark.linux
async def test_only_a_connection_that_has_lost_a_packet_is_paced(node: Node, peer: Peer, monkeypatch):
    repeated = 0
    monkeypatch.setattr(link, "repeated_packets", lambda _: repeated)
    monkeypatch.setattr(link, "LOSSY_S", 0.0)
    assert not is_paced(node)
    repeated = 1
    assert is_paced(node)
    assert (node.mesh.links[2].is_lossy(), is_paced(node)) == (False, True)
    repeated = 0
    node.mesh.redial(2, "it has stalled")
    await eventually(lambda: peer.hellos == 2 and node.mesh.connected == [2])
    assert not is_paced(node)


@pytest.mark.linux
async def test_a_connection_stays_as_it_is_if_the_kernel_refuses_to_pace_it(node: Node, peer: Peer, monkeypatch):
    monkeypatch.setattr(tcp_progress, "SO_MAX_PACING_RATE", 9_999)
    await lose_a_packet(node, peer)
    assert not is_paced(node)
    node.mesh.send(2, PreVote(1))
    await eventually(lambda: protocol.decode(encode(PreVote(1))) in peer.got)
    assert peer.hellos == 1


async def test_leader_and_follower_notice_a_loss_without_any_request(tmp_path, ports, monkeypatch):
    paced_ports = set()
    monkeypatch.setattr(link, "repeated_packets", lambda _: 1)
    monkeypatch.setattr(link, "pace_packets", lambda one: paced_ports.add(one.get_extra_info("peername")[1]))
    first = config_in(tmp_path, ports, members=2)
    [port] = ports.take(1)
    addresses = {"listen_client": f"{LOOPBACK}:{port}", "listen_peer": first.cluster[2]}
    second = replace(first, node=2, directory=tmp_path / "second", **addresses)
    async with Running(first), Running(second):
        await eventually(lambda: len(paced_ports) == 2, PATIENCE_S, "both connections to be paced")

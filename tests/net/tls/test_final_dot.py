"""A host name may end with a dot, which keeps the resolver from trying its search domains."""

import asyncio
import socket
from dataclasses import replace

import pytest
import uvloop

import paxoskv
from paxoskv.cli.security.certificate_authority import Authority
from paxoskv.client_config import certificate_issuing
from paxoskv.errors import WrongHostName
from paxoskv.net import dialling
from paxoskv.net.dialling import Target
from paxoskv.net.tls.certificate_names import names_in
from paxoskv.net.tls.contexts import Files, certificate_of_client
from paxoskv.node.settings import parse_address
from tests.nodes import PATIENCE_S, Running, config_in
from tests.support import LOOPBACK

WARNING = "the certificate does not list this node's address"


@pytest.fixture(autouse=True)
def names(monkeypatch):
    """Only the names with a final dot can be resolved."""
    real = socket.getaddrinfo

    def look_up(host, *arguments, **named):
        if host.endswith(".test"):
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return real(LOOPBACK if host.endswith(".test.") else host, *arguments, **named)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)


def dotted(address):
    return address.replace(LOOPBACK, "kv.test.")


def nodes_in(directory, ports, count, listed):
    """Return nodes that know each other by a name with a dot, and a client's context. listed: in their certificate."""
    Authority.found(certs := directory / "certs", "test", 100).node("any", [listed], 100)
    files = certs / "ca.pem", certs / "node-any.pem", certs / "node-any.key"
    first = replace(config_in(directory, ports, count), tls_ca=files[0], tls_cert=files[1], tls_key=files[2])
    cluster = {node: dotted(address) for node, address in first.cluster.items()}
    configs = [
        replace(
            first,
            node=node,
            directory=directory / str(node),
            cluster=cluster,
            listen_peer=first.cluster[node],
            listen_client=f"{LOOPBACK}:{port}",
            advertise_client=f"kv.test.:{port}",
        )
        for node, port in zip(cluster, ports.take(count), strict=True)
    ]
    return configs, paxoskv.tls_context(*files)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("listed", ["kv.test", "kv.test."])
def test_clients_and_peers_accept_the_name_with_or_without_its_dot(tmp_path, ports, caplog, monkeypatch, listed, run):
    """Earlier releases needed the dot in the certificate, and listed no other spelling."""
    monkeypatch.setattr(certificate_issuing, "names_in_certificate", lambda host: [host])
    (one, two), ssl = nodes_in(tmp_path, ports, 2, listed)

    async def use():
        async with (
            Running(one),
            Running(two),
            paxoskv.connect(one.advertise_client, ssl=ssl, timeout_s=PATIENCE_S) as kv,
        ):
            await kv.put("greeting", "hello")
            assert (await paxoskv.node_status(two.advertise_client, ssl=ssl, timeout_s=PATIENCE_S))["node"] == 2

    run(use())
    assert WARNING not in caplog.text


def test_a_new_certificate_lists_both_spellings(tmp_path, ports):
    """A client then needs only one handshake, and those of earlier releases still find their spelling."""
    [config], _ = nodes_in(tmp_path, ports, 1, "kv.test.")
    listed = certificate_of_client(Files(config.tls_ca, config.tls_cert, config.tls_key))
    assert names_in(listed) == ["node-any.test", "kv.test", "kv.test."]


async def test_another_name_is_still_refused(tmp_path, ports, caplog):
    [config], ssl = nodes_in(tmp_path, ports, 1, "other.test")
    async with Running(config):
        with pytest.raises(WrongHostName):
            await paxoskv.node_status(config.advertise_client, ssl=ssl, timeout_s=PATIENCE_S)
    assert WARNING in caplog.text


async def test_the_other_spelling_is_tried_at_the_same_address(tmp_path, ports, monkeypatch):
    """The next address of the name is that of a frozen node."""
    monkeypatch.setattr(certificate_issuing, "names_in_certificate", lambda host: [host])
    [config], ssl = nodes_in(tmp_path, ports, 1, "kv.test.")
    async with Running(config):
        with socket.create_server((LOOPBACK, 0)) as frozen:
            addresses = parse_address(config.listen_client), frozen.getsockname()
            monkeypatch.setattr(dialling, "_resolve", lambda *_: [Target(socket.AF_INET, one) for one in addresses])
            async with paxoskv.connect(config.advertise_client, ssl=ssl, timeout_s=PATIENCE_S) as kv:
                await kv.put("greeting", "hello")


@pytest.mark.parametrize("host", ["node-2.test.", "NODE-2.Test.", "node-any.test.", "\uff4eode-2.test."])
def test_the_name_of_another_node_is_listed_only_with_its_dot(tmp_path, host):
    """Peers compare the dot too, so only the other spelling would let node 1 pose as that node."""
    Authority.found(certs := tmp_path / "certs", "test", 100).node(1, [host], 100)
    certificate = certificate_of_client(Files(ca=certs / "ca.pem", cert=certs / "node-1.pem", key=certs / "node-1.key"))
    assert names_in(certificate) == ["node-1.test", host.encode("idna").decode().lower()]

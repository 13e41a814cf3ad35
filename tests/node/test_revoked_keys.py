"""Real nodes refuse a revoked key on every port, when they dial, and before they are members."""

import asyncio
import ssl
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partialmethod

import pytest

import paxoskv
from paxoskv.cli.security.certificate_authority import Authority
from paxoskv.cli.security.revocation import LIST_NAME, revoke
from paxoskv.diagnosis import problems
from paxoskv.diagnosis.survey import Survey, ask_one
from paxoskv.embedded.bootstrap_peer_port import FoundingPort
from paxoskv.net.tls.contexts import KEY_IS_REVOKED, Files, client_side
from paxoskv.net.tls.public_keys import key_in, to_pem
from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.process import joining
from paxoskv.node.runtime.certificate_reload import Credentials
from paxoskv.node.runtime.exits import NOT_YET, USAGE
from tests.certificates import Certificates
from tests.nodes import PATIENCE_S, Running, failure_of
from tests.support import LOOPBACK, eventually
from tests.web.nodes import config_in, plain_connection, running


class Keys(Certificates):
    """Certificates with a list of revoked keys, which is empty at first."""

    def __init__(self, directory):
        super().__init__(directory)
        self.list = self.good / LIST_NAME
        self.list.touch()

    def revoke(self, name):
        revoke([self.good / f"{name}.pem"], self.good)

    def replace_key(self, node):
        """Give a node a new key, and keep its former files under the name `stolen`."""
        for file in self.pair(f"node-{node}").values():
            file.rename(file.with_stem("stolen"))
        Authority(self.good).node(node, [LOOPBACK], 10)

    async def status(self, config):
        return await ask_one(config.listen_client, PATIENCE_S, self.client())


@pytest.fixture
def keys(tmp_path, monkeypatch):
    monkeypatch.setattr(Credentials, "watch", partialmethod(Credentials.watch, 0.02))
    monkeypatch.setattr("paxoskv.net.tls.revoked_keys.CHECK_S", 0.02)
    return Keys(tmp_path)


@pytest.fixture
def config(tmp_path, ports, keys):
    return replace(config_in(tmp_path, ports), **keys.settings(1), tls_revoked_keys=keys.list)


@pytest.fixture
def pair(tmp_path, ports, keys):
    """The configurations of two members. Only the first has the list."""
    first = replace(config_in(tmp_path, ports, 2), **keys.settings(1))
    own = {"listen_client": f"{LOOPBACK}:{ports.take(1)[0]}", "listen_peer": "", "advertise_client": ""}
    second = replace(first, node=2, directory=tmp_path / "second", **own, **keys.settings(2))
    return replace(first, tls_revoked_keys=keys.list), second


@pytest.fixture
def logged(caplog):
    """Return a function that waits for a line of the log with these words and fields."""
    caplog.set_level("INFO")

    def logged(words, **fields):
        def is_there():
            return any(words in one.getMessage() and fields.items() <= vars(one).items() for one in caplog.records)

        return eventually(is_there, PATIENCE_S, f"{words} {fields}")

    return logged


async def last_words(reader):
    with suppress(ConnectionResetError):
        return await asyncio.wait_for(reader.read(), PATIENCE_S)
    return b""


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_every_port_closes_and_refuses_a_certificate_from_before_a_renewal(config, keys, logged, version):
    stolen = client_side(Files(*keys.settings(2).values()))
    stolen.maximum_version = version
    Authority(keys.good).renew("node-2", 5)
    addresses = config.listen_client, config.listen_peer, config.listen_http
    async with running(config, ssl=keys.client()), AsyncExitStack() as stack:
        innocent, asking = await plain_connection(stack, config.listen_http, keys.client())
        opened = [await plain_connection(stack, address, stolen) for address in addresses]
        keys.revoke("node-2")
        await logged("list of revoked keys loaded", count=1)
        request = b"GET /status HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n"
        asking.write(request)
        assert b"200 OK" in await innocent.readline()
        for reader, writer in opened:
            if not writer.is_closing():
                writer.write(request)  # Each port would answer this, at least with a refusal.
            assert await last_words(reader) == b""
        for address in addresses:
            reader, _ = await plain_connection(stack, address, stolen)
            assert (KEY_IS_REVOKED.encode() in await last_words(reader)) == (address != config.listen_http)
        await logged("connection refused", port="for probes", reason=f"TLS: {KEY_IS_REVOKED}")


async def test_both_clients_report_a_revoked_key_as_a_refused_certificate(config, keys):
    keys.revoke("client-ana")
    options = {"ssl": keys.client(), "timeout_s": PATIENCE_S}
    async with Running(config):
        with pytest.raises(paxoskv.CertificateRefused, match=KEY_IS_REVOKED):
            await paxoskv.connect(config.listen_client, **options).open()
        with pytest.raises(paxoskv.CertificateRefused, match=KEY_IS_REVOKED):
            await asyncio.to_thread(paxoskv.sync.connect(config.listen_client, **options).open)


async def test_the_list_is_loaded_while_the_certificate_is_damaged(config, keys, logged):
    async with Running(config):
        config.tls_cert.write_text("")
        await logged("renewed certificate refused")
        keys.revoke("client-ana")
        await logged("list of revoked keys loaded", count=1)
        assert KEY_IS_REVOKED in (await keys.status(config))["error"]


async def test_a_peer_is_cut_off_in_both_directions_until_it_has_a_new_key(pair, keys, logged):
    async def are_connected():
        return all([(await keys.status(one)).get("peers") for one in pair])

    async with Running(pair[0]), Running(pair[1]):
        await eventually(are_connected, PATIENCE_S)
        found = problems.problems(Survey(tuple([await keys.status(one) for one in pair])))
        assert "There is no list of revoked keys on node 2" in [one.what for one in found]
        keys.revoke("node-2")
        await logged("peer unreachable", peer=2, reason=f"TLS: {KEY_IS_REVOKED}")
        await logged("peer unreachable", peer=1, reason=f"refused: {KEY_IS_REVOKED}")
        keys.replace_key(2)
        await eventually(are_connected, PATIENCE_S)


async def test_a_revoked_peer_is_cut_off_while_it_mirrors_its_votes(pair, keys, logged, monkeypatch):
    """P83: neither connection carries a message of that peer any more."""
    monkeypatch.setattr("paxoskv.net.peers.link.repeated_packets", lambda transport: 1)
    monkeypatch.setattr("paxoskv.paxos.replica.Replica.waits_for_links", lambda replica: True)
    meshes = {}
    monkeypatch.setattr(
        Mesh, "start", lambda mesh, start=Mesh.start: start(meshes.setdefault(mesh.handshake.node, mesh))
    )
    async with Running(pair[0]), Running(pair[1]):
        async with paxoskv.connect(pair[0].listen_client, ssl=keys.client(), timeout_s=PATIENCE_S) as kv:
            for _ in range(3):
                await kv.put("key", "value")
        mesh = meshes[1]
        assert min(mesh.mirror.sent[2], meshes[2].mirror.sent[1]) >= 3
        keys.revoke("node-2")
        await logged("peer connection lost", peer=2, reason=KEY_IS_REVOKED)
        await logged("peer hung up", peer=2, reason=KEY_IS_REVOKED)
        assert (mesh.connected, mesh.admission.inbound) == ([], {})


async def test_with_a_separate_ca_for_clients_a_revoked_node_neither_asks_nor_is_asked(pair, keys):
    first, second = (replace(one, tls_client_ca=keys.foreign / "ca.pem") for one in pair)
    keys.revoke("node-2")
    async with Running(first), Running(second):
        for asker, asked in (first, second), (second, first):
            row = await ask_one(asked.listen_client, PATIENCE_S, Credentials(asker.tls).asking)
            assert KEY_IS_REVOKED in row["error"]


async def test_a_node_whose_own_key_is_listed_applies_the_list_and_does_not_start_again(config, keys, logged):
    async with Running(config):
        keys.revoke("node-1")
        await logged("it will not start again", levelname="ERROR")
        assert "revokes the key of" in (await keys.status(config))["revoked_keys"]["problem"]
        assert KEY_IS_REVOKED in (await ask_one(config.listen_client, PATIENCE_S, keys.client("node-1")))["error"]
    failure = await failure_of(config)
    assert (failure.code, "give this node a new key" in str(failure)) == (USAGE, True)


async def test_a_node_does_not_go_back_to_a_revoked_key(config, keys, logged):
    keys.replace_key(1)
    keys.revoke("stolen")
    async with Running(config):
        for file in keys.pair("stolen").values():
            file.replace(file.with_stem("node-1"))
        await logged("renewed certificate refused", reason=KEY_IS_REVOKED)


async def test_a_list_that_is_missing_or_damaged_or_names_a_ca_refuses_a_start(config, keys):
    keys.list.unlink()
    of_ca = to_pem(key_in(ssl.PEM_cert_to_DER_cert(config.tls_ca.read_text())))
    for text, code, words in ("", NOT_YET, "No such file"), (of_ca[:-9], NOT_YET, "is damaged"), (of_ca, USAGE, "CA"):
        if text:
            keys.list.write_text(text)
        failure = await failure_of(config)
        assert (failure.code, words in str(failure)) == (code, True)


def test_the_setting_needs_certificate_files(tmp_path):
    with pytest.raises(paxoskv.ConfigError, match="tls_revoked_keys needs TLS"):
        paxoskv.serve(tmp_path, tls_revoked_keys=LIST_NAME)
    with pytest.raises(paxoskv.ConfigError, match="secret and tls_revoked_keys"):
        paxoskv.serve(tmp_path, tls_revoked_keys=LIST_NAME, secret=bytes(range(32)).hex())


async def test_a_node_that_waits_to_join_stops_asking_a_member_whose_key_is_revoked(config, keys, tmp_path):
    values, reports = {"directory": tmp_path / "new", "tls_revoked_keys": keys.list, **keys.settings(2)}, []
    request = joining.JoinRequest(f"{LOOPBACK}:1", (config.listen_peer,))
    async with Running(replace(config, tls_revoked_keys=None)), asyncio.TaskGroup() as tasks:
        waiting = tasks.create_task(joining._wait(request, values, reports.append, lambda _: AsyncExitStack()))
        await eventually(lambda: reports, PATIENCE_S)
        keys.revoke("node-1")
        await eventually(lambda: reports[-1].endswith(f"TLS: {KEY_IS_REVOKED}"), PATIENCE_S)
        waiting.cancel()


async def test_an_empty_replica_founds_no_cluster_with_a_revoked_one_until_that_has_a_new_key(pair, keys, logged):
    founder, other = (FoundingPort(one, "0{:.8}".format, "", lambda nonce: None) for one in pair)
    async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as tasks, AsyncExitStack() as stack:
        listening = asyncio.Event()
        founding = tasks.create_task(founder.decide(listening.set, lambda: True))
        await listening.wait()
        opened, _ = await plain_connection(stack, pair[0].listen_peer, keys.client("node-2"))
        keys.revoke("node-2")
        await logged("list of revoked keys loaded", count=1)
        assert not any(one.is_open for one in founder._connections)
        assert await last_words(opened) == b""
        refused, _ = await plain_connection(stack, pair[0].listen_peer, keys.client("node-2"))
        assert KEY_IS_REVOKED.encode() in await last_words(refused)
        tasks.create_task(other.decide(lambda: None, lambda: not founding.done()))
        await logged("waiting for all members", member=pair[1].listen_peer, reason=f"TLS: {KEY_IS_REVOKED}")
        keys.replace_key(2)
        assert await founding is not None


async def test_an_empty_replica_tells_one_without_tls_what_is_wrong(pair, logged):
    configs = replace(pair[0], tls_revoked_keys=None), replace(pair[1], tls_ca=None, tls_cert=None, tls_key=None)
    reason = "this port speaks TLS, and was addressed in plain text: set tls_cert, tls_key and tls_ca on every node"
    async with asyncio.TaskGroup() as tasks:
        told = tasks.create_task(logged("waiting for all members", reason=reason))
        for one in configs:
            port = FoundingPort(one, "0{:.8}".format, "", lambda nonce: None)
            tasks.create_task(port.decide(lambda: None, lambda: not told.done()))


async def test_a_key_that_is_revoked_while_a_node_loads_its_state_is_never_served(config, keys, logged):
    @asynccontextmanager
    async def slow_start(config, credentials):
        keys.revoke("client-ana")
        await logged("list of revoked keys loaded", count=1)
        yield lambda node: None

    async with Running(config, [slow_start]):
        assert KEY_IS_REVOKED in (await keys.status(config))["error"]

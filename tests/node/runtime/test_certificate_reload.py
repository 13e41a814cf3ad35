"""Certificates that are renewed while a node runs: taken up when they are whole and right, refused aloud otherwise."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from cryptography.hazmat.primitives import serialization

from paxoskv.cli.security.certificate_authority import Authority
from paxoskv.net.peers.handshake import Refused
from paxoskv.net.tls import contexts
from paxoskv.net.tls.certificate_names import UNKNOWN_NODE, cluster_of, names_a_node
from paxoskv.net.tls.contexts import BadCertificates, Files, client_side
from paxoskv.node.runtime import certificate_reload
from paxoskv.node.runtime.certificate_reload import MEMBERS_HOST, Credentials, TlsSettings
from tests.certificates import Certificates, Company
from tests.support import LOOPBACK, eventually


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """An authority of the test's own, whose files may change."""
    return Certificates(tmp_path).good


def terms(place: Path, host: str = LOOPBACK) -> TlsSettings:
    files = Files(place / "ca.pem", place / "node-1.pem", place / "node-1.key")
    return TlsSettings(1, files, files, ssl.CERT_REQUIRED, host)


class Server:
    """A port that serves with the credentials, and the looks at its certificate."""

    def __init__(self, place: Path, clients_ca: Path | None = None) -> None:
        its = terms(place)
        self.credentials = Credentials(replace(its, clients_ca=its.files._replace(ca=clients_ca or its.files.ca)))
        self.context = client_side(Files(place / "ca.pem", place / "client-ana.pem", place / "client-ana.key"))

    async def __aenter__(self):
        sock = socket.create_server((LOOPBACK, 0))
        self.server = self.credentials.serve("clients", b"", sock, asyncio.Protocol, 100)
        self.port = sock.getsockname()[1]
        self.watch = asyncio.create_task(self.credentials.watch(check_s=0.01))
        return self

    async def __aexit__(self, *_):
        self.watch.cancel()
        self.server.close()

    async def dial(self) -> asyncio.StreamWriter:
        return (await asyncio.open_connection(LOOPBACK, self.port, ssl=self.context))[1]

    async def serial(self) -> str:
        """Return the number of the certificate that a new connection meets."""
        writer = await self.dial()
        number = writer.get_extra_info("peercert")["serialNumber"]
        writer.close()
        await writer.wait_closed()
        return number


async def test_a_renewed_certificate_is_taken_up_and_old_connections_go_on(place: Path) -> None:
    async with Server(place) as server:
        before, standing = await server.serial(), await server.dial()
        Authority(place).renew("node-1", 5)

        async def is_new() -> bool:
            return await server.serial() != before

        await eventually(is_new, 20, "the new certificate")
        assert not standing.is_closing()
        standing.write(b"still here")
        await standing.drain()
        standing.close()
        await standing.wait_closed()


async def test_an_authority_is_exchanged_while_everything_runs(place: Path, tmp_path: Path) -> None:
    """As the manual tells it: both in ca.pem, then new certificates, then the old authority leaves."""
    former, other = (place / "ca.pem").read_bytes(), tmp_path / "other"
    new = Authority.found(other, "test", 10)
    new.node(1, [LOOPBACK], 10)
    new.client("ana", 10)
    async with Server(place) as server:
        former_client = server.context

        async def serves(context: ssl.SSLContext) -> bool:
            server.context = context
            try:
                writer = await server.dial()
                await asyncio.sleep(0)
                writer.close()
                await writer.wait_closed()
            except OSError:
                return False
            return True

        standing = await server.dial()
        (place / "ca.pem").write_bytes(former + (other / "ca.pem").read_bytes())
        new_client = client_side(Files(place / "ca.pem", other / "client-ana.pem", other / "client-ana.key"))
        await eventually(lambda: len(server.credentials.authorities) == 2, 20, "two authorities")
        assert await serves(new_client)
        assert await serves(former_client)

        for name in ("node-1.pem", "node-1.key"):
            (place / name).write_bytes((other / name).read_bytes())
        of_both = client_side(Files(place / "ca.pem", place / "client-ana.pem", place / "client-ana.key"))

        async def has_its_certificate_of_the_new_one() -> bool:
            return await serves(
                client_side(Files(other / "ca.pem", other / "client-ana.pem", other / "client-ana.key"))
            )

        await eventually(has_its_certificate_of_the_new_one, 20, "the new certificate")
        assert await serves(of_both)
        assert not standing.is_closing()

        (place / "ca.pem").write_bytes((other / "ca.pem").read_bytes())
        await eventually(standing.is_closing, 20, "the end of who has a certificate of the former authority")


@pytest.mark.parametrize("believed", ["ca.pem", "client-ana.pem"])
async def test_removing_a_client_authority_closes_its_connections(place: Path, tmp_path: Path, believed: str) -> None:
    """Also if the authority is that of the nodes still, or if a single client was listed."""
    clients_ca, others = tmp_path / "clients.pem", (tmp_path / "foreign" / "ca.pem").read_bytes()
    clients_ca.write_bytes((place / believed).read_bytes() + others)
    async with Server(place, clients_ca) as server:
        standing = await server.dial()
        clients_ca.write_bytes(others)
        await eventually(standing.is_closing, 20, "the end of who has a certificate of the former authority")


async def test_a_broken_renewal_keeps_the_old_one_and_is_told_aloud(
    place: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with Server(place) as server:
        before = await server.serial()
        for broken in (b"no certificate", (place / "node-2.pem").read_bytes()):
            caplog.clear()
            (place / "node-1.pem").write_bytes(broken)
            await eventually(lambda: caplog.records, 20, "a word in the log")
            assert caplog.records[0].levelno == logging.ERROR
            assert "keeping the old one" in caplog.text
            assert await server.serial() == before


async def test_a_renewed_certificate_is_taken_up_when_it_becomes_readable(
    place: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """R34: it came with `umask 077`, and `chmod` changes neither its content nor its time."""
    real, is_readable = contexts.small_file, False

    def small_file(file: Path):
        if not is_readable:
            raise PermissionError("Permission denied")
        return real(file)

    async with Server(place) as server:
        before = await server.serial()
        monkeypatch.setattr(contexts, "small_file", small_file)
        Authority(place).renew("node-1", 5)
        await eventually(lambda: "keeping the old one" in caplog.text, 20, "a word in the log")
        is_readable = True

        async def is_new() -> bool:
            return await server.serial() != before

        await eventually(is_new, 20, "the new certificate")
        assert caplog.text.count("keeping the old one") == 1


def credentials_of(files: Files, host: str = LOOPBACK) -> Credentials:
    return Credentials(TlsSettings(1, files, files, ssl.CERT_REQUIRED, host))


def test_a_certificate_that_ends_soon_or_has_another_host_is_told(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    credentials_of(Company(tmp_path, days=(-355, 10)).node(days=(-355, 10)), "db1")
    told = [(record.message, getattr(record, "reason", "")) for record in caplog.records]
    assert "a CA expires soon" in told[2][0]
    assert told[0][0] == "the certificate does not list this node's address, so clients will reject it"
    assert "db1" in told[0][1]
    assert "expires soon" in told[1][0]


def test_a_certificate_of_a_day_is_logged_once_in_its_last_quarter(tmp_path: Path, caplog, monkeypatch) -> None:
    credentials, began_s = credentials_of(Company(tmp_path).node(days=(0, 1))), time.time()
    for hours, warnings in ((17, 0), (19, 1), (23, 1)):
        monkeypatch.setattr(certificate_reload, "time", SimpleNamespace(time=lambda at=hours: began_s + at * 3600))
        credentials._remind()
        assert caplog.text.count("the certificate expires soon") == len(caplog.records) == warnings


def test_an_intermediate_in_the_file_counts_as_an_authority_unless_it_had_expired(tmp_path: Path, caplog) -> None:
    company = Company(tmp_path)
    company.issue("former", "CN=former", days=(-700, -1))
    company.issue("middle", "CN=middle", days=(-700, 5.5))
    credentials = credentials_of(company.node(by="middle", chain=["middle", "former"]))
    assert (credentials.authority_days_left, list(credentials.lifetimes)) == (5, ["node", "authority"])
    assert "a CA expires soon" in caplog.text


def test_a_fresh_intermediate_does_not_hide_a_root_that_expires_soon(tmp_path: Path, caplog) -> None:
    company = Company(tmp_path, days=(-3000, 20.5))
    company.issue("middle", "CN=middle", days=(0, 1))
    credentials = credentials_of(company.node(by="middle", chain=["middle"]))
    assert list(credentials.lifetimes) == ["node", "authority", "later_authority"]
    assert [record.days_left for record in caplog.records] == [20]


@pytest.mark.parametrize("number", [1, "any"])
def test_a_host_may_be_called_like_a_node(place: Path, number: int | str) -> None:
    for file in place.glob("node-1.*"):
        file.unlink()
    made = Authority(place).node(number, ["Node-1.example.com", "node-2.example.com", LOOPBACK], 10).file
    files = Files(place / "ca.pem", made, made.with_suffix(".key"))
    for node in (1, UNKNOWN_NODE):
        peers = Credentials(TlsSettings(node, files, files, ssl.CERT_REQUIRED, "node-1.example.com")).peers
        peers.check(peer_with("node-2.test"), 2)
        with pytest.raises(Refused, match=r"has to name node-2\.test"):
            peers.check(peer_with("node-2.example.com"), 2)


def peer_with(name: str) -> Mock:
    return Mock(get_extra_info=lambda _: {"subjectAltName": (("DNS", name),)})


@pytest.mark.parametrize(
    ("common_names", "organizations"),
    [
        (["node-1.example.com"], []),
        (["node-1.example.com"], ["Example Inc"]),
        (["node-1.example.com"], ["prod"]),
        (["db"], ["prod"]),
        (["node-2.prod"], ["prod"]),
        (["node-1.other"], ["other"]),
        (["node-1.prod", "node-1.example.com"], ["prod"]),
        (["node-1.prod"], ["prod", "example.com"]),
    ],
)
def test_several_names_are_refused_unless_the_whole_subject_chooses_one(common_names, organizations) -> None:
    subject = [(("commonName", one),) for one in common_names] + [(("organizationName", one),) for one in organizations]
    names = [("DNS", name) for name in ("node-1.example.com", "node-1.prod", "node-2.prod")]
    with pytest.raises(BadCertificates, match=r"common name node-1\.CLUSTER and the organization CLUSTER"):
        cluster_of({"subject": subject, "subjectAltName": names}, 1)


def test_an_encrypted_key_is_refused_instead_of_asking_on_the_terminal(place: Path) -> None:
    key = serialization.load_pem_private_key((place / "node-1.key").read_bytes(), None)
    locked = serialization.BestAvailableEncryption(b"secret")
    (place / "node-1.key").write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, locked)
    )
    with pytest.raises(ValueError, match="is encrypted"):
        Credentials(terms(place))


async def test_a_separate_client_authority_admits_members_and_rejects_former_clients(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Or each node would call the others dead. That authority is the only way to take back a client's certificate."""
    made = Certificates(tmp_path)
    nodes, clients = made.good, made.foreign
    own = Files(nodes / "ca.pem", nodes / "node-1.pem", nodes / "node-1.key")
    credentials = Credentials(TlsSettings(1, own, own._replace(ca=clients / "ca.pem"), ssl.CERT_REQUIRED, LOOPBACK))
    greeted: list[str] = []

    class Greeting(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            greeted.append("somebody")
            transport.write(b"welcome")
            transport.close()

    sock = socket.create_server((LOOPBACK, 0))
    server = credentials.serve("clients", b"", sock, Greeting, 100)

    async def gets_in(place: Path, name: str, host: str | None = None) -> bool:
        files = Files(nodes / "ca.pem", place / f"{name}.pem", place / f"{name}.key")
        context = client_side(files)
        context.check_hostname = False
        reader, writer = await asyncio.open_connection(
            LOOPBACK, sock.getsockname()[1], ssl=contexts.LiveClient(lambda: context, host)
        )
        try:
            writer.write(b"hello")
            return await reader.read() == b"welcome"
        except OSError:
            return False
        finally:
            writer.close()

    try:
        assert await gets_in(clients, "client-ana")
        assert await gets_in(nodes, "node-2", MEMBERS_HOST)
        assert len(greeted) == 2
        assert not await gets_in(nodes, "node-2")
        assert not await gets_in(nodes, "client-ana")
        assert not await gets_in(nodes, "client-ana", MEMBERS_HOST)
        assert not await gets_in(clients, "client-ana", MEMBERS_HOST)
        assert not await gets_in(clients, "node-2", MEMBERS_HOST)
        assert len(greeted) == 2
        reasons = [record.reason for record in caplog.records if record.message == "connection refused"]
        assert "TLS: the certificate is of no node of this cluster" in reasons
    finally:
        server.close()


def test_one_certificate_may_serve_for_any_node_of_a_cluster() -> None:
    certificate = {"subjectAltName": (("DNS", "node-any.prod"), ("DNS", "db.example"))}
    assert [cluster_of(certificate, node) for node in (1, 700)] == ["prod", "prod"]
    assert not names_a_node(certificate, "staging")


def test_a_node_is_one_of_its_own_cluster() -> None:
    certificate = {"subjectAltName": (("DNS", "node-2.prod"), ("DNS", "db2.example"))}
    assert [names_a_node(certificate, cluster) for cluster in (None, "prod", "staging")] == [True, True, False]
    assert not names_a_node({"subjectAltName": (("DNS", "db2.example"),)})


def test_a_node_starts_with_a_ca_that_is_valid_since_the_year_1(tmp_path: Path) -> None:
    """Go writes that year if a program sets no start."""
    company = Company(tmp_path)
    files, other = company.node(), company.issue("other", "O=other", days=(20_000, 20_001)).cert
    content = ssl.PEM_cert_to_DER_cert(other.read_text())
    start = content.index(b"\x18\x0f20") + 2  # a date with a year of four digits
    files.ca.write_text(
        files.ca.read_text() + ssl.DER_cert_to_PEM_cert(content[:start] + b"0001" + content[start + 4 :])
    )
    credentials = Credentials(TlsSettings(1, files, files, ssl.CERT_REQUIRED, LOOPBACK))
    assert (len(credentials.authorities), credentials.authority_days_left) == (2, 3649)

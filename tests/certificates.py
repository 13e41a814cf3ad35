"""Certificates for tests, made once a module: a good authority, a foreign one, and what goes wrong."""

from __future__ import annotations

import ipaddress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

from paxoskv import tls_context
from paxoskv.cli.security.certificate_authority import Authority
from paxoskv.client_config.certificate_issuing import Pair
from paxoskv.net.tls.contexts import Files
from tests.support import LOOPBACK

SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
ENDED = -0.02
"""Days of a certificate that has ended: they begin an hour ago."""


class Certificates:
    """An authority with nodes 1 to 3, reached at 127.0.0.1 alone, and the client `ana`; and a foreign one beside it."""

    def __init__(self, directory: Path) -> None:
        self.good, self.foreign = directory / "good", directory / "foreign"
        for place in (self.good, self.foreign):
            authority = Authority.found(place, "test", 10)
            for node in (1, 2, 3):
                authority.node(node, [LOOPBACK], 10)
            authority.client("ana", 10)
            authority.client("late", ENDED)
        Authority(self.good).node(9, [LOOPBACK], ENDED)

    def settings(self, node: int) -> dict[str, Path]:
        """Return the settings of a node."""
        return {"tls_ca": self.good / "ca.pem", **self.pair(f"node-{node}", "tls_")}

    def pair(self, name: str, prefix: str = "", foreign: bool = False) -> dict[str, Path]:
        """Return certificate and key of somebody, as arguments."""
        stem = (self.foreign if foreign else self.good) / name
        return {f"{prefix}cert": stem.with_suffix(".pem"), f"{prefix}key": stem.with_suffix(".key")}

    def client(self, name: str = "client-ana", foreign: bool = False):
        """Return the context of somebody who believes the good authority."""
        return tls_context(self.good / "ca.pem", **self.pair(name, foreign=foreign))


class Company:
    """Issues certificates as other tools do, into a directory whose `root.pem` everybody trusts."""

    def __init__(self, directory: Path, days: tuple[float, float] = (-1, 3650)) -> None:
        self.directory = directory
        self._made = {}
        directory.mkdir(exist_ok=True)
        self.issue("root", "O=root", by="root", days=days)

    def issue(self, stem: str, subject: str, *usages, by="root", days=(-1, 365), names=(), chain=()) -> Files:
        """Write STEM.pem and STEM.key. Without usages it is a CA.

        days: the start and the end, counted from now. chain: the stems of the certificates to append.
        """
        name, key = x509.Name.from_rfc4514_string(subject), ec.generate_private_key(ec.SECP256R1())
        self._made[stem] = name, key
        issuer, signer = self._made[by]
        start, end = (datetime.now(UTC) + timedelta(days=day) for day in days)
        builder = (
            x509.CertificateBuilder(issuer, name, key.public_key(), x509.random_serial_number(), start, end)
            .add_extension(x509.BasicConstraints(ca=not usages, path_length=None), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        )
        if usages:
            hosts = [*map(x509.DNSName, names), x509.IPAddress(ipaddress.ip_address(LOOPBACK))]
            builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            builder = builder.add_extension(x509.SubjectAlternativeName(hosts), critical=False)
        files = Files(*(self.directory / file for file in ("root.pem", f"{stem}.pem", f"{stem}.key")))
        appended = b"".join((self.directory / f"{other}.pem").read_bytes() for other in chain)
        files.cert.write_bytes(
            builder.sign(signer, hashes.SHA256()).public_bytes(serialization.Encoding.PEM) + appended
        )
        files.key.write_bytes(Pair(None, key).key_pem)
        return files

    def node(self, **more) -> Files:
        """Write a certificate for node 1."""
        return self.issue("node", "CN=node", SERVER, CLIENT, names=["node-1.prod"], **more)


def issuing_authority(directory: Path) -> Authority:
    """Make an authority as organisations have them: a root, which nobody needs, has certified `ca.pem`."""
    Company(directory).issue("ca", "O=issuing", days=(-1, 100))
    return Authority(directory)

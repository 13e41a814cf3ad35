"""Certificates for tests, made once a module: a good authority, a foreign one, and what goes wrong."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from paxoskv import tls_context
from paxoskv.cli.security.certificate_authority import Authority
from tests.support import LOOPBACK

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


def issuing_authority(directory: Path) -> Authority:
    """Make an authority as organisations have them: a root, which nobody needs, has certified `ca.pem`."""
    names = [x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, name)]) for name in ("root", "issuing")]
    keys = [ec.generate_private_key(ec.SECP256R1()) for _ in names]
    now = datetime.now(UTC)
    directory.mkdir()
    for name, key, file in zip(names, keys, ("root.pem", "ca.pem"), strict=True):
        certificate = (
            x509.CertificateBuilder(names[0], name, key.public_key(), x509.random_serial_number())
            .not_valid_before(now - timedelta(hours=1))
            .not_valid_after(now + timedelta(days=100))
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .sign(keys[0], hashes.SHA256())
        )
        (directory / file).write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    own = keys[1].private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (directory / "ca.key").write_bytes(own)
    return Authority(directory)

"""The contents of the certificates that paxoskv issues. Importing this module needs the extra `certs`."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from paxoskv.net.addresses import names_in_certificate
from paxoskv.net.tls.certificate_names import names_another_node, node_name

Key = ec.EllipticCurvePrivateKey


class Validity(NamedTuple):
    """When a certificate is valid."""

    begins: datetime
    ends: datetime

    def builder(self) -> x509.CertificateBuilder:
        """Return a builder with these times and a new serial number."""
        builder = x509.CertificateBuilder().serial_number(x509.random_serial_number())
        return builder.not_valid_before(self.begins).not_valid_after(self.ends)


class Pair(NamedTuple):
    """A certificate and its key."""

    certificate: x509.Certificate
    key: Key

    @property
    def cluster(self) -> str:
        """The cluster that the certificate was made for."""
        return str(self.certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)[0].value)

    @property
    def certificate_pem(self) -> bytes:
        """The certificate, as its file holds it."""
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        """The key, as its file holds it."""
        return self.key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )


def new_key(number: int | None = None) -> Key:
    """Return a random key, or the one with this private number."""
    return ec.generate_private_key(ec.SECP256R1()) if number is None else ec.derive_private_key(number, ec.SECP256R1())


def for_authority(key: Key, cluster: str, validity: Validity) -> Pair:
    """Return the CA of a cluster."""
    subject = _subject(f"{cluster} authority", cluster)
    builder = (
        validity.builder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(signs_certificates=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    return Pair(builder.sign(key, hashes.SHA256()), key)


def for_node(issuer: Pair, number: int | str, hosts: Sequence[str], validity: Validity) -> Pair:
    """Return the certificate of a node that clients reach at `hosts`. Raises: ValueError for a bad host."""
    name = node_name(number, issuer.cluster)
    names: list[x509.GeneralName] = [x509.DNSName(name)]
    for host in hosts:
        spellings = map(_general_name, names_in_certificate(host))
        # Peers compare a final dot too, so a host that has one names no node as long as it keeps the dot.
        harmless = [one for one in spellings if not names_another_node(str(one.value), number, issuer.cluster)]
        if not harmless:
            raise ValueError(
                f"the host {host} names another node of the cluster {issuer.cluster}, so node {number} could pose"
                " as that node: leave it out, or give the machine's address instead"
            )
        names += [one for one in harmless if one not in names]
    return _issue(issuer, name, [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH], names, validity)


def for_client(issuer: Pair, user: str | None, validity: Validity) -> Pair:
    """Return the certificate of a client. Without a user, it is anonymous."""
    return _issue(issuer, user, [ExtendedKeyUsageOID.CLIENT_AUTH], [], validity)


def _issue(
    issuer: Pair,
    name: str | None,
    usages: list[x509.ObjectIdentifier],
    names: Sequence[x509.GeneralName],
    validity: Validity,
) -> Pair:
    key = new_key()
    builder = (
        validity.builder()
        .subject_name(_subject(name, issuer.cluster))
        .issuer_name(issuer.certificate.subject)
        .public_key(key.public_key())
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.key.public_key()), critical=False)
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return Pair(builder.sign(issuer.key, hashes.SHA256()), key)


def _subject(name: str | None, cluster: str) -> x509.Name:
    parts = {NameOID.ORGANIZATION_NAME: cluster, NameOID.COMMON_NAME: name}
    return x509.Name([x509.NameAttribute(kind, value) for kind, value in parts.items() if value is not None])


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        pass
    try:
        return x509.DNSName(host.encode("idna").decode())
    except UnicodeError:
        raise ValueError(f"{host!r} is not a host name or an IP address") from None

"""Keys are read without `cryptography`, and damage to a list never drops one of them unnoticed."""

import codecs
import random
from contextlib import suppress
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from paxoskv.net.tls.public_keys import fingerprint, fingerprints_in, key_in, to_pem

SIGNER = ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32))
POINTS = [ec.derive_private_key(number, ec.SECP256R1()).public_key() for number in range(1, 5)]
KEYS = [
    *POINTS,
    ec.derive_private_key(7, ec.SECP521R1()).public_key(),
    rsa.RSAPublicNumbers(65537, 3**1292).public_key(),
    SIGNER.public_key(),
]


def encoded(key, encoding=Encoding.DER):
    return key.public_bytes(encoding, PublicFormat.SubjectPublicKeyInfo)


LIST = b"".join(b"# a comment\n" + encoded(key, Encoding.PEM) for key in KEYS)


def certificate_for(key):
    """Return a certificate that also has the bytes of the first key in an extension."""
    name, day = x509.Name.from_rfc4514_string("CN=ana"), datetime(2020, 1, 1, tzinfo=UTC)
    decoy = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), encoded(KEYS[0]))
    builder = x509.CertificateBuilder(name, name, key, 1, day, day).add_extension(decoy, critical=False)
    return builder.sign(SIGNER, None).public_bytes(Encoding.DER)


def damaged(content):
    rng = random.Random(1)
    for _ in range(3000):
        at = rng.randrange(len(content))
        inserted = rng.choice([b"", b"#", b"\n", b"-", b"=", b"\x80", rng.randbytes(1), rng.randbytes(4)])
        yield content[:at] + inserted + content[at + rng.choice([0, 1, 1, 4, 65]) :]


@pytest.mark.parametrize("key", KEYS)
def test_a_key_is_read_and_written_as_cryptography_does_it(key):
    assert to_pem(key_in(certificate_for(key))).encode() == encoded(key, Encoding.PEM)


@pytest.mark.parametrize("key", POINTS)
def test_a_compressed_point_is_the_same_key(key):
    algorithm, point = encoded(key)[2:23], key.public_bytes(Encoding.X962, PublicFormat.CompressedPoint)
    assert fingerprint(b"\x30\x39" + algorithm + b"\x03\x22\x00" + point) == fingerprint(encoded(key))


def test_editors_and_cat_do_not_change_a_list():
    endings = [LIST.replace(b"\n", ending) for ending in (b"\r\n", b"\r", b" \n\n  ")]
    for content in (*endings, (codecs.BOM_UTF8 + LIST) * 2, LIST.strip() * 2):
        assert fingerprints_in(content) == {fingerprint(encoded(key)) for key in KEYS}
    assert len(fingerprints_in(LIST)) == len(KEYS)
    assert fingerprints_in(b"") == fingerprints_in(b"\n# none yet") == set()


def test_anything_but_keys_and_comments_is_refused():
    for content, words in (
        (LIST[:100], "damaged at line 2"),
        (b"404 Not Found", "damaged at line 1"),
        (LIST.replace(b"\n", b" "), "damaged at line 1"),
        (LIST.replace(b"PUBLIC KEY", b"CERTIFICATE"), "damaged at line 2"),
        (LIST.decode().encode("utf-16"), "UTF-16"),
        (to_pem(encoded(KEYS[0]) + encoded(KEYS[1])).encode(), "damaged"),
        (to_pem(encoded(KEYS[0])[:-1]).encode(), "damaged"),
    ):
        with pytest.raises(ValueError, match=words):
            fingerprints_in(content)


def test_a_damaged_list_is_refused_or_keeps_its_length():
    lengths = set()
    for content in damaged(LIST):
        with suppress(ValueError):
            lengths.add(len(fingerprints_in(content)))
    assert lengths == {len(KEYS)}


def test_a_damaged_certificate_raises_only_a_value_error():
    whole, found = certificate_for(KEYS[1]), set()
    for content in (*damaged(whole), *(whole[:end] for end in range(len(whole)))):
        with suppress(ValueError):
            found.add(fingerprint(key_in(content)))
    assert fingerprint(encoded(KEYS[1])) in found
    assert fingerprint(encoded(KEYS[0])) not in found

"""Reads the public key of a certificate, and lists of public keys in PEM, without the cryptography package.

A key is a SubjectPublicKeyInfo in DER (RFC 5280, section 4.1), as `openssl x509 -pubkey` prints it.
"""

from __future__ import annotations

import base64
import codecs
import re
from hashlib import sha256
from typing import NamedTuple

from paxoskv.net.tls.pem_files import without_whitespace

_BIT_STRING, _OBJECT_IDENTIFIER, _SEQUENCE, _VERSION = 0x03, 0x06, 0x30, 0xA0
_FIELDS_BEFORE_KEY = 5
"""A certificate's serial number, signature algorithm, issuer, validity and subject."""
_ELLIPTIC_CURVE = bytes.fromhex("2a8648ce3d0201")
_WHOLE_POINTS = (b"\x04", b"\x06", b"\x07")
"""The first byte of a point that has both coordinates."""

_COMMENT_OR_KEY = re.compile(rb"(?:#[^\n]*|-----BEGIN PUBLIC KEY-----([^-]*)-----END PUBLIC KEY-----)\s*")
_LINE_CHARS = 64


class _Element(NamedTuple):
    """One value in DER. whole: the content with its tag and length."""

    tag: int
    content: bytes
    whole: bytes


def _first(der: bytes, wanted: int | None = None) -> _Element:
    """Return the value with which `der` begins. wanted: its tag, if that matters. Raises: ValueError."""
    tag, length = der[:2]
    start = 2
    if length > 0x80:
        start += length - 0x80
        length = int.from_bytes(der[2:start])
    if der[1] == 0x80 or start + length > len(der) or wanted not in (None, tag):
        raise ValueError("the encoding is not DER")
    return _Element(tag, der[start : start + length], der[: start + length])


def key_in(certificate: bytes) -> bytes:
    """Return the key of a certificate in DER. Raises: ValueError."""
    fields = _first(_first(certificate, _SEQUENCE).content, _SEQUENCE).content
    for _ in range(_FIELDS_BEFORE_KEY + (_first(fields).tag == _VERSION)):
        fields = fields.removeprefix(_first(fields).whole)
    return _first(fields, _SEQUENCE).whole


def fingerprint(key: bytes) -> bytes:
    """Return a hash that is equal for all encodings of a key. Raises: ValueError.

    Tools name a curve or spell it out, compress its points or not, and mark an RSA key for PSS or not.
    """
    info = _first(key, _SEQUENCE)
    algorithm = _first(info.content, _SEQUENCE)
    bits = _first(info.content.removeprefix(algorithm.whole), _BIT_STRING)
    value = bits.content[1:]  # The first byte counts the unused bits.
    if not value or info.whole != key or info.content != algorithm.whole + bits.whole:
        raise ValueError("the key is empty, or other data follows it")
    if _first(algorithm.content, _OBJECT_IDENTIFIER).content == _ELLIPTIC_CURVE and value.startswith(_WHOLE_POINTS):
        value = bytes([2 + value[-1] % 2]) + value[1 : 1 + len(value) // 2]  # the compressed form: y's parity, and x
    return sha256(value).digest()


def to_pem(key: bytes) -> str:
    """Return a key as an entry of a list."""
    text = base64.b64encode(key).decode()
    lines = "".join(f"{text[at : at + _LINE_CHARS]}\n" for at in range(0, len(text), _LINE_CHARS))
    return f"-----BEGIN PUBLIC KEY-----\n{lines}-----END PUBLIC KEY-----\n"


def fingerprints_in(content: bytes) -> frozenset[bytes]:
    """Return the fingerprints of a list of keys. Raises: ValueError, in words that follow the name of the file.

    OpenSSL skips any text between the keys. Here only comments may stand there, or damage could hide a key.
    """
    if b"\0" in content:
        raise ValueError("is binary, or saved as UTF-16: save it as PEM, in ASCII or UTF-8")
    text = content.replace(codecs.BOM_UTF8, b"").replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    found, at = set(), len(text) - len(text.lstrip())
    while match := _COMMENT_OR_KEY.match(text, at):
        if match[1] is not None:
            try:
                found.add(fingerprint(base64.b64decode(without_whitespace(match[1]), validate=True)))
            except ValueError:
                break
        elif b"-----BEGIN" in match[0] and b"-----END" in match[0]:  # The file has lost its line breaks.
            break
        at = match.end()
    if at < len(text):
        line = 1 + text.count(b"\n", 0, at)
        rule = "It may hold only whole PUBLIC KEY blocks, as `paxoskv certs revoke` writes them, and comments after #"
        raise ValueError(f"is damaged at line {line}: copy it again. {rule}")
    return frozenset(found)

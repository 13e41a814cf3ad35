"""Finds the certificates and keys in PEM text. OpenSSL decides whether they are usable."""

from __future__ import annotations

import base64
import re
import ssl
from contextlib import suppress
from typing import Any

CERTIFICATE, KEY = "CERTIFICATE", "PRIVATE KEY"
"""How the label of a block ends."""

_CERTIFICATE = re.compile(rb"-----BEGIN [A-Z0-9 ]*CERTIFICATE-----([^-]+)-----END")
_BLOCK = re.compile(rb"-----BEGIN [A-Z0-9 ]+-----(?>.*?-----)END [A-Z0-9 ]+-----", re.DOTALL)
"""It repeats no group, because that would take some memory for each byte of the block."""
_WHOLE_BLOCK = re.compile(rb"(?ms)^(?:\xef\xbb\xbf)?-----BEGIN ([A-Z0-9 ]+)-----[ \t\r]*$(?>.*?-----)(?<=\n-----)END ")
"""A block whose first and last lines are intact. OpenSSL skips a byte-order mark."""


def blocks(content: bytes) -> list[bytes]:
    """Return each complete certificate, key or other object as PEM text, in the order of the file."""
    return [found + b"\n" for found in _BLOCK.findall(content)]


def certificates(content: bytes) -> list[bytes]:
    """Return the base64 text of each certificate, in the order of the file."""
    return [without_whitespace(found) for found in _CERTIFICATE.findall(content)]


def without_whitespace(text: bytes) -> bytes:
    """Return the base64 text of a block as one word. Splitting and joining would take 100 bytes for each line."""
    return text.translate(None, b" \t\n\r\v\f")


def as_authority(certificate: bytes) -> dict[str, Any] | None:
    """Return one of `certificates` in the form of `getpeercert`, or None unless it is a readable one of a CA."""
    with suppress(ssl.SSLError, ValueError):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=base64.b64decode(certificate))
        return next(iter(context.get_ca_certs()), None)
    return None


def is_pem(content: bytes, wanted: str) -> bool:
    """Whether a file has a CERTIFICATE or a KEY, and only whole blocks. Libraries skip others without an error."""
    labels = _WHOLE_BLOCK.findall(content)
    is_whole = content.count(b"-----BEGIN ") == len(labels) == content.count(b"-----END ")
    return is_whole and any(label.decode().endswith(wanted) for label in labels)


def not_pem(wanted: str) -> str:
    """Return why a file is refused as a CERTIFICATE or a KEY, in words that follow its name."""
    return (
        f"is not an intact {wanted.lower()} in PEM: check its name, and copy or convert it again. It must be UTF-8,"
        f" with lines such as -----BEGIN {wanted}----- and -----END {wanted}----- around each block"
    )

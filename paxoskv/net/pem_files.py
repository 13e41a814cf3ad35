"""Finds the certificates in PEM text, and the mistakes that people make when they copy or join such files.

OpenSSL decides whether a file is usable. It does not say what is wrong with one, so this module finds the words.
"""

from __future__ import annotations

import base64
import codecs
import re
import ssl
from contextlib import suppress
from typing import Any

CERTIFICATE, KEY = "certificate", "private key"

_CHECK_NAME, _CHECK_SWAPPED = "check the name of the file", "check whether two files are swapped"

_CERTIFICATE = re.compile(rb"-----BEGIN [A-Z0-9 ]*CERTIFICATE-----([^-]+)-----END")
_BLOCK = re.compile(rb"-----BEGIN [A-Z0-9 ]+-----(?>.*?-----)END [A-Z0-9 ]+-----", re.DOTALL)
"""It repeats no group, because that would take some memory for each byte of the block."""
_LABEL = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----")
_BEGIN_IN_BASE64 = b"LS0tLS1CRUdJTi"
_DER_SEQUENCES = (b"\x30\x77", b"\x30\x80", b"\x30\x81", b"\x30\x82")
"""The first bytes of certificates, keys and PKCS #12 files in binary form."""

_LAYOUT_MISTAKES = (
    (rb"-----BEGIN [A-Z0-9 ]+-----\\+[rn]", r"has the characters \n in place of line breaks: replace them"),
    (rb"-----BEGIN [A-Z0-9 ]+-----\r[^\r\n]", "has carriage returns in place of line breaks: replace them"),
    (rb"-----BEGIN [A-Z0-9 ]+-----[ \t]*[A-Za-z0-9]", "has lost its line breaks: copy it again, with all its lines"),
    (
        rb"-----END [A-Z0-9 ]+-----[^\r\n\\]{0,8}-----BEGIN",
        "lacks a line break between -----END and -----BEGIN: insert one",
    ),
    (rb"[^\n\xbf]-----(BEGIN|END) ", "has spaces or other text before -----BEGIN or -----END: remove them"),
    (
        rb"-----BEGIN [A-Z0-9 ]+-----[^-:]*(\Z|-----BEGIN)",
        "is cut off, because a line -----END is missing: copy it again",
    ),
    (
        rb"-----BEGIN [A-Z0-9 ]+-----[^-:]*\n[ \t\r]*\n[^-]",
        "has empty lines between -----BEGIN and -----END: remove them",
    ),
)
"""Patterns, and what each says about a file. The byte BF ends a byte-order mark, which OpenSSL skips."""

_KINDS = {
    b"OPENSSH PRIVATE KEY": ("a key of SSH", "use the key that was made with the certificate"),
    b"ATTRIBUTE CERTIFICATE": ("an attribute certificate", _CHECK_NAME),
    b"PRIVATE KEY": (f"a {KEY}", _CHECK_SWAPPED),
    b"CERTIFICATE": (f"a {CERTIFICATE}", _CHECK_SWAPPED),
    b"REQUEST": ("a signing request", "use the certificate that the CA has issued for it"),
    b"PKCS7": ("a bundle in the format PKCS #7", "convert it with `openssl pkcs7 -print_certs`"),
    b"PUBLIC KEY": ("a public key", "use the certificate and its private key"),
    b"CRL": ("a certificate revocation list (CRL)", "paxoskv reads no CRL, so see `paxoskv certs revoke --help`"),
    b"PARAMETERS": ("parameters for making keys", _CHECK_NAME),
}
"""What a block holds, by the end of its label, and the remedy if something else is wanted. The first match counts."""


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


def begins_with_authority(content: bytes) -> bool:
    """Whether a CA's certificate stands before that of the file's owner."""
    are_authorities = (as_authority(one) is not None for one in certificates(content))
    return next(are_authorities, False) and not all(are_authorities)


def mistake_in(content: bytes, wanted: str) -> str | None:
    """Return what is wrong with a file and the remedy, in words that follow its name. wanted: CERTIFICATE or KEY."""
    labels = _LABEL.findall(content)
    if not labels:
        return _why_no_pem(content, wanted)
    if all(_kind(label)[0] != f"a {wanted}" for label in labels):
        kind, remedy = _kind(labels[0])
        return f"holds {kind}, not a {wanted}: {remedy}"
    return next((words for pattern, words in _LAYOUT_MISTAKES if re.search(pattern, content)), None)


def why_no_certificate(content: bytes) -> str:
    """Return why a library could not read the certificates in a file, in words that follow its name."""
    if mistake := mistake_in(content, CERTIFICATE):
        return mistake
    if b"TRUSTED CERTIFICATE" in _LABEL.findall(content):
        return "holds a certificate with OpenSSL's trust settings: remove them with `openssl x509`"
    return "contains a damaged certificate: copy it again"


def kind_of_first(content: bytes) -> str | None:
    """Return what the complete block at the very beginning holds, such as "a certificate". None if there is none."""
    label = _LABEL.match(content)
    return _kind(label[1])[0] if label and _BLOCK.match(content) else None


def _kind(label: bytes) -> tuple[str, str]:
    known = (kind for ending, kind in _KINDS.items() if label.endswith(ending))
    return next(known, (f"a block of the kind {label.decode():.60}", _CHECK_NAME))


def _why_no_pem(content: bytes, wanted: str) -> str:
    if not content.removeprefix(codecs.BOM_UTF8).strip():
        return "is empty: copy it again"
    if b"-----BEGIN" in content.replace(b"\0", b""):
        if b"\0" in content:
            return "is saved as UTF-16: save it as ASCII or UTF-8"
    elif content.startswith(_DER_SEQUENCES):
        convert = "openssl x509 -inform der" if wanted == CERTIFICATE else "openssl pkey -inform der"
        return f"is binary, not PEM: convert it with `{convert}`, or a .p12 file with `openssl pkcs12`"
    elif content.lstrip().startswith(_BEGIN_IN_BASE64):
        return "is encoded in base64, as in a secret of Kubernetes: decode it with `base64 -d`"
    return f"contains no {wanted} in PEM, which begins with a line -----BEGIN: check the name of the file"

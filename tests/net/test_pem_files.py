"""A certificate file that people get wrong is refused with its name, the mistake and the remedy."""

from __future__ import annotations

import base64
import codecs
import errno
import ssl
import textwrap
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from paxoskv import BadRequest, tls_context
from paxoskv.net import pem_files
from paxoskv.net.revoked_keys import read_list
from paxoskv.net.tls import BadCertificates, Files
from tests.certificates import Company


@pytest.fixture
def files(tmp_path: Path) -> Files:
    company = Company(tmp_path)
    company.issue("middle", "CN=middle")
    return company.node(by="middle", chain=["middle"])


def refusal(files: Files) -> str:
    with pytest.raises(BadRequest) as caught:
        tls_context(*files)
    return str(caught.value)


MISTAKES = {
    "is empty": lambda text: b"",
    "is saved as UTF-16": lambda text: text.encode("utf-16"),
    "is encoded in base64": lambda text: base64.b64encode(text.encode()),
    "is binary": lambda text: base64.b64decode(text.split("-----")[2]),
    "lacks a line break": lambda text: (text.strip() + text).encode(),
    "has the characters \\n": lambda text: text.replace("\n", "\\n").encode(),
    "has carriage returns": lambda text: text.replace("\n", "\r").encode(),
    "has lost its line breaks": lambda text: text.replace("\n", " ").encode(),
    "has spaces or other text": lambda text: textwrap.indent(text, "  ").encode(),
    "is cut off": lambda text: text[:150].encode(),
    "has empty lines": lambda text: text.replace("\n", "\n\n").encode(),
    "contains no": lambda text: b"404 Not Found",
}


@pytest.mark.parametrize("which", Files._fields)
@pytest.mark.parametrize("words", MISTAKES)
def test_a_misshapen_file_is_named_with_its_mistake(files: Files, which: str, words: str) -> None:
    file = getattr(files, which)
    file.write_bytes(MISTAKES[words](file.read_text()))
    assert refusal(files).startswith(f"{file} {words}")


def test_a_chain_in_the_wrong_order_is_not_called_a_wrong_key(files: Files) -> None:
    assert "is not the key of the certificate" in refusal(files._replace(key=files.ca.with_suffix(".key")))
    files.cert.write_text(files.ca.read_text() + files.cert.read_text())
    assert refusal(files).startswith(f"{files.cert} is in the wrong order")


def test_a_file_of_another_kind_is_called_by_its_kind(files: Files) -> None:
    assert refusal(Files(files.ca, files.key, files.cert)).startswith(f"{files.key} holds a private key")
    assert refusal(files._replace(key=files.cert)).startswith(f"{files.cert} holds a certificate")
    files.cert.write_text(files.cert.read_text().replace("CERTIFICATE", "CERTIFICATE REQUEST"))
    assert "holds a signing request" in refusal(files)


@pytest.mark.parametrize(
    ("label", "kind"),
    [
        ("X509 CRL", "a certificate revocation list (CRL)"),
        ("CERTIFICATE REQUEST", "a signing request"),
        ("OPENSSH PRIVATE KEY", "a key of SSH"),
        ("ATTRIBUTE CERTIFICATE", "an attribute certificate"),
        ("DH PARAMETERS", "parameters for making keys"),
        ("PKCS7", "a bundle in the format PKCS #7"),
        ("CMS", "a block of the kind CMS"),
    ],
)
def test_an_intact_file_of_the_wrong_kind_is_named_in_every_place(files: Files, label: str, kind: str) -> None:
    other = files.ca.with_name("other.pem")
    other.write_text(f"-----BEGIN {label}-----\nMIIB\n-----END {label}-----\n")
    for which in Files._fields:
        assert refusal(files._replace(**{which: other})).startswith(f"{other} holds {kind}, not a ")
    with pytest.raises(BadCertificates) as caught:
        read_list(other)
    assert f"{other} has {kind} in line 1, not a public key" in str(caught.value)


@pytest.mark.parametrize("which", Files._fields)
def test_a_directory_in_place_of_a_file_is_named(files: Files, which: str) -> None:
    folder = files.ca.parent
    assert refusal(files._replace(**{which: folder})).startswith(f"cannot read {folder}: Is a directory")


@pytest.mark.parametrize("caught", [BadRequest, IsADirectoryError])
def test_a_program_can_catch_a_directory_by_either_class(tmp_path, caught: type[Exception]) -> None:
    with pytest.raises(caught, match=r"^cannot read .*: Is a directory") as raised:
        tls_context(tmp_path)
    assert (raised.value.errno, raised.value.strerror) == (errno.EISDIR, "Is a directory")


def test_a_list_of_revoked_keys_names_a_key_of_another_form(files: Files) -> None:
    with pytest.raises(BadCertificates, match="has a private key in line 1"):
        read_list(files.key)
    files.key.write_text("# old\n-----BEGIN RSA PUBLIC KEY-----\nMIIB\n-----END RSA PUBLIC KEY-----\n")
    with pytest.raises(BadCertificates, match="PKCS #1 in line 2"):
        read_list(files.key)


def test_files_from_windows_and_with_comments_have_no_mistake(files: Files) -> None:
    for file, wanted in zip(files, (pem_files.CERTIFICATE, pem_files.CERTIFICATE, pem_files.KEY), strict=True):
        content = codecs.BOM_UTF8 + file.read_bytes().replace(b"\n-----BEGIN", b"\n\nsubject=CN = x\n-----BEGIN")
        file.write_bytes(content.replace(b"\n", b"\r\n"))
        assert pem_files.mistake_in(file.read_bytes(), wanted) is None
    tls_context(*files)


PIECES = [ssl.PEM_HEADER.encode(), ssl.PEM_FOOTER.encode(), b"-----BEGIN PRIVATE KEY-----", b"\n", b"\r", b"MIIB"]


@given(st.lists(st.sampled_from(PIECES) | st.binary(max_size=4), max_size=12).map(b"".join))
def test_any_bytes_get_an_answer(content: bytes) -> None:
    assert pem_files.mistake_in(content, pem_files.CERTIFICATE) or b"CERTIFICATE-----" in content
    assert not pem_files.begins_with_authority(content)

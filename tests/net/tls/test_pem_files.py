"""A certificate file that people get wrong is refused with its name and the remedy."""

from __future__ import annotations

import base64
import codecs
import ssl
import textwrap
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from paxoskv import BadRequest, tls_context
from paxoskv.net.tls import pem_files
from paxoskv.net.tls.contexts import BadCertificates, Files
from paxoskv.net.tls.revoked_keys import read_list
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
    "is a web page": lambda text: b"404 Not Found",
}


@pytest.mark.parametrize("which", Files._fields)
@pytest.mark.parametrize("words", MISTAKES)
def test_a_misshapen_file_is_named(files: Files, which: str, words: str) -> None:
    file = getattr(files, which)
    file.write_bytes(MISTAKES[words](file.read_text()))
    assert refusal(files).startswith(f"{file} is not an intact ")


def test_a_chain_in_the_wrong_order_is_told_the_right_one(files: Files) -> None:
    files.cert.write_text(files.ca.read_text() + files.cert.read_text())
    assert "put the certificates of any CAs last" in refusal(files)


def test_swapped_files_are_named(files: Files) -> None:
    assert refusal(Files(files.ca, files.key, files.cert)).startswith(f"{files.key} is not an intact certificate")
    assert refusal(files._replace(key=files.cert)).startswith(f"{files.cert} is not an intact private key")


@pytest.mark.parametrize("label", ["X509 CRL", "CERTIFICATE REQUEST", "RSA PUBLIC KEY", "PKCS7"])
def test_a_file_of_the_wrong_kind_is_named_in_every_place(files: Files, label: str) -> None:
    other = files.ca.with_name("other.pem")
    other.write_text(f"-----BEGIN {label}-----\nMIIB\n-----END {label}-----\n")
    for which in Files._fields:
        assert refusal(files._replace(**{which: other})).startswith(f"{other} is not an intact ")
    with pytest.raises(BadCertificates, match=r"other\.pem is damaged at line 1"):
        read_list(other)


def test_one_broken_block_among_whole_ones_counts(files: Files) -> None:
    """`certs revoke` would otherwise leave that certificate valid."""
    whole = files.ca.read_bytes()
    for content in (whole + whole[:150], whole[:150] + b"\n" + whole, whole[150:] + whole):
        assert not pem_files.is_pem(content, pem_files.CERTIFICATE)


@pytest.mark.parametrize("which", Files._fields)
def test_a_directory_in_place_of_a_file_is_named(files: Files, which: str) -> None:
    folder = files.ca.parent
    assert refusal(files._replace(**{which: folder})).startswith(f"cannot read {folder}: Is a directory")


def test_files_from_windows_and_with_comments_have_no_mistake(files: Files) -> None:
    for file, wanted in zip(files, (pem_files.CERTIFICATE, pem_files.CERTIFICATE, pem_files.KEY), strict=True):
        content = codecs.BOM_UTF8 + file.read_bytes().replace(b"\n-----BEGIN", b"\n\nsubject=CN = x\n-----BEGIN")
        file.write_bytes(content.replace(b"\n", b"\r\n"))
        assert pem_files.is_pem(file.read_bytes(), wanted)
    tls_context(*files)


PIECES = [ssl.PEM_HEADER.encode(), ssl.PEM_FOOTER.encode(), b"-----BEGIN PRIVATE KEY-----", b"\n", b"\r", b"MIIB"]


@given(st.lists(st.sampled_from(PIECES) | st.binary(max_size=4), max_size=12).map(b"".join))
def test_any_bytes_get_an_answer(content: bytes) -> None:
    assert not pem_files.is_pem(content, pem_files.CERTIFICATE) or b"CERTIFICATE-----" in content

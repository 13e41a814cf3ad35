"""PEM text may come from a pipe, and reading a large file takes only a few times its size in memory."""

from __future__ import annotations

import os
import ssl
import threading
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from paxoskv.net.tls import pem_files
from paxoskv.net.tls.contexts import BadCertificates, Files, certificate_of, client_side, server_side, stamp_of
from paxoskv.net.tls.revoked_keys import read_list
from tests.certificates import Company

SIZE_BYTES = 1 << 20


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Company(tmp_path).node()


@pytest.fixture
def piped() -> Iterator[Callable[[bytes], Path]]:
    """Returns a path like that of the shell's `<(...)`."""

    def write(descriptor: int, content: bytes) -> None:
        with open(descriptor, "wb") as pipe:
            pipe.write(content)

    def path_of(content: bytes) -> Path:
        reading, writing = os.pipe()
        writer = threading.Thread(target=write, args=(writing, content))
        writer.start()
        stack.callback(writer.join)
        stack.callback(os.close, reading)
        return Path(f"/dev/fd/{reading}")

    with ExitStack() as stack:
        yield path_of


def test_all_files_may_be_pipes_and_the_bundle_of_authorities_may_be_large(files: Files, piped) -> None:
    ca, cert, key = (file.read_bytes() for file in files)
    client = client_side(Files(piped(ca * 300), piped(cert), piped(key)))
    client.check_hostname = False
    assert certificate_of(server_side(files, ssl.CERT_REQUIRED), client)


@pytest.mark.parametrize("which", Files._fields)
def test_a_mistake_in_a_pipe_is_named_as_in_a_file(files: Files, piped, which: str) -> None:
    pipe = piped(getattr(files, which).read_bytes()[:150])
    with pytest.raises(BadCertificates, match=f"^{pipe} is not an intact "):
        client_side(files._replace(**{which: pipe}))


def test_a_pipe_does_not_count_as_renewed_when_it_is_written(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    before = stamp_of(pipe)
    os.utime(pipe, (1, 1))
    assert stamp_of(pipe) == before


@pytest.fixture
def little_memory() -> Iterator[Callable[[], bool]]:
    tracemalloc.start()
    yield lambda: tracemalloc.get_traced_memory()[1] < 10 * SIZE_BYTES
    tracemalloc.stop()


def block(label: bytes, line: bytes) -> bytes:
    return b"-----BEGIN %b-----\n%b-----END %b-----\n" % (label, line * (SIZE_BYTES // len(line)), label)


@pytest.mark.parametrize("line", [b"A" * 64 + b"\n", b"AA\n", b"\n"], ids=["usual lines", "short lines", "empty lines"])
@pytest.mark.parametrize("label", [b"PUBLIC KEY", b"CERTIFICATE"])
def test_a_long_block_among_revoked_keys_is_refused(tmp_path: Path, little_memory, label: bytes, line: bytes) -> None:
    (file := tmp_path / "revoked.pub").write_bytes(block(label, line))
    with pytest.raises(BadCertificates, match="line 1"):
        read_list(file)
    assert little_memory()


def test_a_long_certificate_is_found(little_memory) -> None:
    content = block(b"CERTIFICATE", b"AA\n")
    assert pem_files.blocks(content) == [content]
    assert pem_files.certificates(content) == [b"AA" * (SIZE_BYTES // 3)]
    assert little_memory()

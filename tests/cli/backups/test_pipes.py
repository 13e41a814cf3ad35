"""Backups in pipes: the manual's pipeline and its way back, and the messages about a stream that is no backup."""

from __future__ import annotations

import gzip
import lzma
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.backup.making import machine_of, sent, write
from tests.cli.conftest import PATIENCE_S, Call, feed
from tests.manual import shown
from tests.programs import needs

READERS = pytest.mark.parametrize("command", ["restore", "inspect"])
WITH_PIPELINE = needs("age", "age-keygen", "rclone", "zstd")
OBJECT = Path("backups/monday.db.zst.age")

Paste = Callable[[str], subprocess.CompletedProcess[str]]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (path := tmp_path / "here").mkdir()
    monkeypatch.chdir(path)


@pytest.fixture
def paste(paxoskv_node, tmp_path: Path) -> Paste:
    """Runs lines in a shell. The keys for age exist, and the remote `store` is the current folder."""
    (config := tmp_path / "rclone.conf").write_text("[store]\ntype = local\n")
    variables = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "RCLONE_CONFIG": str(config),
        "PAXOSKV_ENDPOINTS": paxoskv_node.endpoints,
    }

    def run(text: str) -> subprocess.CompletedProcess[str]:
        command = ["bash", "-c", text]
        return subprocess.run(command, env=variables, capture_output=True, text=True, timeout=PATIENCE_S, check=False)

    assert run(shown("docs/backup.md", "age-keygen")).returncode == 0
    return run


def upload() -> str:
    return shown("docs/backup.md", "rclone rcat")


def download() -> str:
    return shown("docs/backup.md", "rclone cat")


@WITH_PIPELINE
def test_the_manuals_pipeline_stores_an_encrypted_backup_that_comes_back(paste: Paste) -> None:
    assert paste(f"paxoskv put piped confidential --timeout 60 && {upload()}").returncode == 0
    assert os.listdir(OBJECT.parent) == [OBJECT.name]
    assert OBJECT.read_bytes().startswith(b"age-encryption.org/")
    assert "fetched.db is sound" in paste(download()).stdout
    assert b"confidential" in Path("fetched.db").read_bytes()
    assert Path("fetched.db").stat().st_mode & 0o077 == 0
    assert paste("cat fetched.db | paxoskv restore - --dir new --nodes 1").returncode == 0
    assert "encrypted with age" in paste(f"rclone cat store:{OBJECT} | paxoskv inspect -").stderr
    OBJECT.write_bytes(OBJECT.read_bytes()[:-1])
    assert paste(download()).returncode != 0


@WITH_PIPELINE
def test_a_failed_pipeline_leaves_the_earlier_backup_in_the_store(paste: Paste) -> None:
    OBJECT.parent.mkdir()
    OBJECT.write_bytes(b"earlier")
    assert paste(upload().replace("paxoskv backup -", "paxoskv backup - --no-such-option")).returncode != 0
    assert (OBJECT.read_bytes(), len(os.listdir(OBJECT.parent))) == (b"earlier", 2)


@READERS
@pytest.mark.parametrize(
    ("stream", "hint"),
    [
        (b"", "It is empty"),
        (gzip.compress(b"backup"), "compressed with gzip"),
        (lzma.compress(b"backup"), "compressed with xz"),
        (b"\x28\xb5\x2f\xfd", "compressed with zstd"),
        (b"age-encryption.org/v1\n", "encrypted with age"),
    ],
    ids=["empty", "gzip", "xz", "zstd", "age"],
)
def test_a_stream_that_is_no_backup_is_described(
    call: Call, monkeypatch: pytest.MonkeyPatch, command: str, stream: bytes, hint: str
) -> None:
    feed(monkeypatch, stream)
    outcome = call(command, "-")
    assert (outcome.code, hint in outcome.err, os.listdir()) == (2, True, [])
    assert outcome.err.startswith("paxoskv: standard input is not a paxoskv backup")
    assert (f"| paxoskv {command} -" in outcome.err) == ("compressed" in hint)


@READERS
def test_a_stream_that_was_cut_off_is_damaged(
    call: Call, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    feed(monkeypatch, write(tmp_path / "backup", sent(machine_of(1))).path.read_bytes()[:-1])
    outcome = call(command, "-")
    assert (outcome.code, outcome.err.startswith("paxoskv: standard input is damaged")) == (5, True)


@READERS
def test_the_message_about_a_named_pipe_names_the_dash(call: Call, command: str) -> None:
    os.mkfifo("pipe")
    writer = os.open("pipe", os.O_RDWR)
    try:
        os.write(writer, bytes(8192))
        outcome = call(command, "pipe")
    finally:
        os.close(writer)
    assert (outcome.code, "give - as its name" in outcome.err) == (2, True)

"""A published file survives a loss of power, so the journal may forget what a checkpoint holds (P15)."""

import os

import pytest

from paxoskv.storage import async_files, data_directory

pytestmark = pytest.mark.core


async def test_a_file_is_flushed_before_it_is_renamed_and_its_directory_afterwards(tmp_path, monkeypatch):
    flushed = []

    def flush(fd):
        for name, found in watched.items():
            if os.path.samestat(os.fstat(fd), found):
                flushed.append((name, (tmp_path / "published").exists()))

    files = async_files.Folder(tmp_path)
    await files.append("draft", b"state")
    watched = {"file": (tmp_path / "draft").stat(), "directory": tmp_path.stat()}
    for module in (data_directory, async_files):
        monkeypatch.setattr(module, "flush", flush)
    await files.publish("draft", "published")
    assert flushed == [("file", False), ("directory", True)]

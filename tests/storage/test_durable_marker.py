"""The marker outlives a power failure. Without it, a node would start although its log is lost (P66)."""

import os

import pytest

from paxoskv.storage.precheck import MARK_NAME, WAL_NAME, mark_open


@pytest.mark.linux
def test_the_directory_is_synced_once_it_has_the_marker(tmp_path, monkeypatch):
    durable_names = set()

    def fsync(fd):
        if os.path.samestat(os.fstat(fd), tmp_path.stat()):
            durable_names.update(os.listdir(tmp_path))

    (tmp_path / WAL_NAME).write_bytes(b"a log")
    monkeypatch.setattr(os, "fsync", fsync)
    mark_open(tmp_path)
    assert MARK_NAME in durable_names

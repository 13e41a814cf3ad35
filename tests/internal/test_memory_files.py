"""A key that is made from a secret reaches no disk on Linux."""

import os
import sys
import tempfile

import pytest

from paxoskv.internal.memory_files import file_with

pytestmark = [pytest.mark.core, pytest.mark.linux]


@pytest.mark.parametrize("is_condas_python", [False, True])
def test_a_file_needs_no_temporary_directory(tmp_path, monkeypatch, is_condas_python):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    if is_condas_python:
        monkeypatch.delattr(os, "memfd_create", raising=False)
    with file_with(b"key") as path:
        assert path.read_bytes() == b"key"
        assert not os.get_inheritable(int(path.name))


def test_a_python_without_any_way_to_the_call_uses_a_private_folder(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setitem(sys.modules, "ctypes", None)
    with file_with(b"key") as path:
        assert (path.read_bytes(), path.parent.stat().st_mode & 0o777) == (b"key", 0o700)
    assert not path.exists()

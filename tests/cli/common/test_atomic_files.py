"""A file is replaced whole, or not at all, and is durable before a command reports success."""

import errno
import os
import stat

import pytest

from paxoskv.cli.app import run
from paxoskv.cli.common.atomic_files import replaced
from paxoskv.cli.common.failures import DONE, Failure


def test_a_signal_while_the_draft_is_opened_leaves_no_file(tmp_path, monkeypatch):
    def interrupt(path, *_, **__):
        path.write_text("")
        raise KeyboardInterrupt

    monkeypatch.setattr(os, "open", interrupt)
    with pytest.raises(KeyboardInterrupt), replaced(tmp_path / "export"):
        pass
    assert list(tmp_path.iterdir()) == []


@pytest.fixture
def after_power_cut(tmp_path, monkeypatch):
    """A function that returns the size that a file would have if only what was synced survived, or None."""
    synced = {}

    def record(fd):
        found = os.fstat(fd)
        if stat.S_ISDIR(found.st_mode):
            synced[found.st_ino] = {entry.name: entry.stat().st_ino for entry in os.scandir(fd)}
        else:
            synced[found.st_ino] = found.st_size

    def size(path):
        inode = tmp_path.stat().st_ino
        for name in path.relative_to(tmp_path).parts:
            inode = synced.get(inode, {}).get(name)
        return synced.get(inode) if inode == path.stat().st_ino else None

    monkeypatch.setattr(os, "fsync", record)
    return size


def fail_syncs(monkeypatch, is_of_kind, code):
    def fsync(fd):
        if is_of_kind(os.fstat(fd).st_mode):
            raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "fsync", fsync)


@pytest.mark.linux
def test_every_certs_command_leaves_durable_files(tmp_path, after_power_cut):
    folder = tmp_path / "new/pki"
    for words, count in (("init", 2), ("node 1 --host h", 4), ("client ana", 6), ("renew", 6), ("renew ca", 6)):
        assert run(["certs", *words.split(), "--dir", str(folder)]) == DONE
        assert [after_power_cut(file) == file.stat().st_size for file in folder.iterdir()] == [True] * count, words


@pytest.mark.linux
def test_a_link_stays_and_its_target_is_durable(tmp_path, after_power_cut):
    (tmp_path / "links").mkdir()
    (link := tmp_path / "links/export").symlink_to(tmp_path / "export")
    with replaced(link) as file:
        file.write("new")
    assert (link.is_symlink(), after_power_cut(tmp_path / "export")) == (True, 3)


@pytest.mark.linux
@pytest.mark.parametrize("code", [errno.EACCES, errno.EINVAL, errno.ENOTSUP])
def test_a_folder_that_offers_no_sync_is_still_written(tmp_path, monkeypatch, code):
    fail_syncs(monkeypatch, stat.S_ISDIR, code)
    with replaced(tmp_path / "export") as file:
        file.write("new")
    assert (tmp_path / "export").read_text() == "new"


@pytest.mark.linux
@pytest.mark.parametrize("code", [errno.EIO, errno.ENOSPC, errno.EROFS])
@pytest.mark.parametrize(("is_of_kind", "left"), [(stat.S_ISREG, "old"), (stat.S_ISDIR, "new")])
def test_a_failed_sync_fails_the_command(tmp_path, monkeypatch, is_of_kind, left, code):
    (tmp_path / "export").write_text("old")
    fail_syncs(monkeypatch, is_of_kind, code)
    with pytest.raises(Failure, match=os.strerror(code)), replaced(tmp_path / "export") as file:
        file.write("new")
    assert [file.read_text() for file in tmp_path.iterdir()] == [left]

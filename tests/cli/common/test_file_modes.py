"""Whatever replaces a file keeps its permissions, and lets nobody else read the new content meanwhile."""

import errno
import os
import stat
import struct

import pytest

from paxoskv.cli.app import run
from paxoskv.cli.common.atomic_files import replaced
from paxoskv.cli.common.failures import DONE, Failure
from paxoskv.client_config import access_fallbacks
from paxoskv.client_config.choices import write_whole

OTHER = 4321
ACL = "system.posix_acl_access"


@pytest.fixture(autouse=True)
def usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "file").write_text("old")
    path.chmod(0o640)
    return path


def mode_of(file):
    return stat.S_IMODE(os.stat(file).st_mode)


def replace(path):
    with replaced(path) as stream:
        stream.write("new")
    assert path.read_text() == "new"


def fail(monkeypatch, name, code):
    def refuse(*_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, name, refuse, raising=False)


@pytest.mark.parametrize("command", ["export --file", "backup --overwrite", "sysdump --overwrite"])
def test_a_command_keeps_the_mode_of_the_file_that_it_replaces(command, paxoskv_node, tmp_path):
    path = tmp_path / "output"
    words = [*command.split(), str(path), "--endpoints", paxoskv_node.endpoints]
    assert (run(words), mode_of(path)) == (DONE, 0o600)
    for mode in (0o600, 0o660):
        path.write_text("old")
        path.chmod(mode)
        assert (run(words), mode_of(path)) == (DONE, mode)
        assert path.read_bytes() != b"old"


def test_a_local_clusters_file_keeps_its_mode_and_does_not_reuse_an_abandoned_draft(file):
    with file.with_suffix(".new").open("w+") as abandoned:
        write_whole(file, "new")
        assert (file.read_text(), mode_of(file), abandoned.read()) == ("new", 0o640, "")


def test_the_file_of_logins_is_private_until_its_owner_shares_it(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    path = access_fallbacks.remember("host:1", "ana", "token")
    assert mode_of(path) == 0o600
    os.chmod(path, 0o640)
    access_fallbacks.remember("host:2", "ana", "token")
    assert mode_of(path) == 0o640


def test_a_link_keeps_the_mode_of_its_target(file):
    (link := file.with_name("link")).symlink_to(file)
    replace(link)
    assert mode_of(file) == 0o640
    write_whole(link, "newer")
    assert mode_of(link) == 0o640


def test_a_draft_is_created_private_and_stays_so_if_the_file_system_refuses_changes(file, monkeypatch):
    for name in ("fchown", "fchmod", "listxattr"):
        fail(monkeypatch, name, errno.ENOTSUP)
    replace(file)
    assert mode_of(file) == 0o600


def test_a_disk_that_fails_to_store_the_mode_leaves_only_the_old_file(file, monkeypatch):
    fail(monkeypatch, "fchmod", errno.EIO)
    with pytest.raises(Failure, match=os.strerror(errno.EIO)):
        replace(file)
    assert [one.read_text() for one in file.parent.iterdir()] == ["old"]


@pytest.mark.root
@pytest.mark.parametrize(("folder_mode", "owner", "mode"), [(0o755, OTHER, 0o640), (0o1777, 0, 0o600)])
def test_a_file_keeps_its_owner_unless_anybody_could_have_created_it(file, folder_mode, owner, mode):
    file.parent.chmod(folder_mode)
    os.chown(file, OTHER, OTHER)
    replace(file)
    assert (file.stat().st_uid, file.stat().st_gid == OTHER, mode_of(file)) == (owner, owner == OTHER, mode)


@pytest.mark.root
def test_a_file_that_everybody_can_read_is_replaced_like_a_new_one_if_anybody_could_have_created_it(file):
    file.parent.chmod(0o1777)
    os.chown(file, OTHER, OTHER)
    file.chmod(0o666)
    replace(file)
    assert (file.stat().st_uid, mode_of(file)) == (0, 0o644)


@pytest.mark.root
@pytest.mark.parametrize(("before", "after"), [(0o640, 0o600), (0o664, 0o644), (0o604, 0o600)])
def test_nobody_gains_access_if_the_group_cannot_be_kept(file, monkeypatch, before, after):
    os.chown(file, -1, OTHER)
    file.chmod(before)
    fail(monkeypatch, "fchown", errno.EPERM)
    replace(file)
    assert mode_of(file) == after


@pytest.mark.linux
def test_a_file_keeps_its_own_acl_and_does_not_get_that_of_its_folder(file):
    owner, reader, group, mask, others = (1, 6, -1), (2, 4, os.getuid()), (4, 0, -1), (16, 4, -1), (32, 0, -1)
    acl = struct.pack("<I" + 5 * "HHi", 2, *owner, *reader, *group, *mask, *others)
    try:
        os.setxattr(file, ACL, acl)
    except OSError as error:
        pytest.skip(f"the file system has no ACLs: {error}")
    replace(file)
    assert os.getxattr(file, ACL) == acl
    os.removexattr(file, ACL)
    os.setxattr(file.parent, "system.posix_acl_default", acl)
    replace(file)
    assert ACL not in os.listxattr(file)

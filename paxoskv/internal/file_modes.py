"""A draft that will replace a file gets that file's permissions. It never has more readers than the file."""

from __future__ import annotations

import errno
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager

PRIVATE = 0o600
PUBLIC = 0o444

_ACL = "system.posix_acl_access"
_REFUSALS = frozenset({errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP})
"""The errors of a user who may not make a change, and of a file system that cannot store it."""


def create_draft(draft: str | os.PathLike[str], path: str | os.PathLike[str], new_mode: int = 0o666) -> int:
    """Create the file that will replace `path`, and return its descriptor.

    new_mode: applies, less the umask, if `path` does not exist, or is public and its mode cannot be kept.
    Raises: OSError, also if the draft exists.
    """
    fd = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, PRIVATE if _is_restricted(path) else new_mode)
    try:
        keep_mode(fd, path)
    except BaseException:
        os.close(fd)
        os.unlink(draft)
        raise
    return fd


def keep_mode(fd: int, path: str | os.PathLike[str]) -> None:
    """Give a draft the mode, group and owner of the file `path`, as far as the user may. Raises: OSError."""
    try:
        old = os.lstat(path)
    except FileNotFoundError:
        return
    if not stat.S_ISREG(old.st_mode) or _may_be_planted(path, old.st_uid):
        return
    with _if_possible():
        os.fchown(fd, -1, old.st_gid)
    with _if_possible():
        if os.fstat(fd).st_gid == old.st_gid:
            _keep_acl(fd, path)
            os.fchmod(fd, old.st_mode & 0o777)
        else:  # Another group must get no more than everybody had.
            common = old.st_mode & (old.st_mode >> 3) & stat.S_IRWXO
            os.fchmod(fd, (old.st_mode & stat.S_IRWXU) | (common << 3) | common)
    with _if_possible():
        os.fchown(fd, old.st_uid, -1)


def _is_restricted(path: str | os.PathLike[str]) -> bool:
    """Whether a file exists, and not everybody may read it."""
    try:
        return os.lstat(path).st_mode & PUBLIC != PUBLIC
    except FileNotFoundError:
        return False


def _may_be_planted(path: str | os.PathLike[str], owner: int) -> bool:
    """In a folder such as /tmp, another user could create the file first, in order to read what replaces it."""
    folder = os.stat(os.path.dirname(path) or os.curdir)
    return bool(folder.st_mode & stat.S_ISVTX) and owner not in (os.geteuid(), folder.st_uid)


def _keep_acl(fd: int, path: str | os.PathLike[str]) -> None:
    """With an ACL, the group's bits of a mode stand for other users. The draft may have inherited its folder's ACL."""
    if sys.platform == "linux":
        old_names, new_names = [], []
        with _if_possible():
            old_names, new_names = os.listxattr(path), os.listxattr(fd)
        if _ACL in old_names:
            os.setxattr(fd, _ACL, os.getxattr(path, _ACL))
        elif _ACL in new_names:
            os.removexattr(fd, _ACL)


@contextmanager
def _if_possible() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in _REFUSALS:
            raise

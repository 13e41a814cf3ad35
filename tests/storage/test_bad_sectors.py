"""Only a bad sector is replaced by zeros. Any other error of a read is passed on (P5, P6)."""

import errno
import os
from unittest.mock import Mock

import pytest

from paxoskv.storage import bad_sectors

pytestmark = pytest.mark.core


@pytest.mark.parametrize(
    ("read", "result"),
    [
        (lambda path, fd: bad_sectors.read_or_zeros(fd, 100, 4), bytes(6)),
        (lambda path, fd: bad_sectors.is_readable(fd), False),
        (lambda path, fd: bad_sectors.can_read(path, 1, 0), False),
        (lambda path, fd: bad_sectors.copy_readable(path, path.with_name("copy")), 10),
    ],
)
def test_a_lack_of_memory_is_not_taken_for_a_bad_sector(read, result, tmp_path, monkeypatch):
    (path := tmp_path / "file").write_bytes(b"0123456789")
    with path.open("rb") as file:
        monkeypatch.setattr(os, "pread", Mock(side_effect=OSError(errno.EIO, "bad sector")))
        assert read(path, file.fileno()) == result
        monkeypatch.setattr(os, "pread", Mock(side_effect=OSError(errno.ENOMEM, "no memory")))
        with pytest.raises(OSError, match="no memory"):
            read(path, file.fileno())


def test_the_copy_of_a_file_that_shrinks_comes_to_an_end(tmp_path, monkeypatch):
    (tmp_path / "file").write_bytes(b"0123456789")
    monkeypatch.setattr(os, "pread", Mock(side_effect=[b"0123", b""]))
    assert bad_sectors.copy_readable(tmp_path / "file", tmp_path / "copy") == 0
    assert (tmp_path / "copy").read_bytes() == b"0123"

"""Reads a file that is small by its nature, such as a configuration or a certificate, and refuses a huge one."""

from __future__ import annotations

import errno
import os

BYTES_MAX = 16 << 20
_CHUNK_BYTES = 64 << 10


def read_small(path: str | os.PathLike[str]) -> bytes:
    """Return the content of a file or a pipe. Raises: OSError, also if it is huge, or endless like /dev/zero."""
    content = bytearray()
    with open(path, "rb") as file:
        while chunk := file.read(_CHUNK_BYTES):
            content += chunk
            check_size(path, len(content))
            if len(chunk) < _CHUNK_BYTES:  # This is the end. A terminal would wait for a second Ctrl-D.
                break
    return bytes(content)


def check_size(path: str | os.PathLike[str], size_bytes: int) -> None:
    """Refuse a size that no such file has. Raises: OSError."""
    if size_bytes > BYTES_MAX:
        problem = f"it has more than {BYTES_MAX >> 20} MiB, so check the name of the file"
        raise OSError(errno.EFBIG, problem, os.fspath(path))

"""Serves a `Disk` to qemu as a network block device (NBD). A file would keep unflushed writes when qemu is killed."""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable
from contextlib import suppress

from scripts.deploy.power.disk import Disk

DISK_BYTES = 1 << 30
READ, WRITE, FLUSH = 0, 1, 3
REQUEST = struct.Struct(">6xHQQI")
"""The kind, a number that the reply repeats, the offset, and the size."""
REPLY = struct.Struct(">I4xQ")
GREETING = struct.pack(">8sQQI124x", b"NBDMAGIC", 0x420281861253, DISK_BYTES, 0b101)
"""The old form of the handshake needs no negotiation. Its flags offer flushes, and no other optional request."""
_REPLY_MAGIC = 0x67446698


class Drive:
    """A slot for a disk, which may be exchanged while it is not mounted.

    before_write, before_flush: called when such a request arrives. If they turn the power off, it has no effect.
    """

    def __init__(self, disk: Disk) -> None:
        self.disk, self.has_power = disk, True
        self.before_write: Callable[[int, bytes], None]
        self.before_flush: Callable[[], None]
        self.stop_watching()

    def stop_watching(self) -> None:
        """Remove both callbacks."""
        self.before_write, self.before_flush = lambda offset, data: None, lambda: None

    def serve(self, link: socket.socket) -> None:
        """Answer requests until the other side hangs up."""
        with link, link.makefile("rb") as stream, suppress(ConnectionError):
            link.sendall(GREETING)
            while len(request := stream.read(REQUEST.size)) == REQUEST.size:
                kind, number, offset, size = REQUEST.unpack(request)
                data = stream.read(size) if kind == WRITE else b""
                if kind == WRITE:
                    self.before_write(offset, data)
                elif kind == FLUSH:
                    self.before_flush()
                # Without power the drive is silent. Hanging up would be an I/O error, to which a node could react.
                if self.has_power:
                    link.sendall(REPLY.pack(_REPLY_MAGIC, number) + self._perform(kind, offset, size, data))

    def _perform(self, kind: int, offset: int, size: int, data: bytes) -> bytes:
        if kind == READ:
            return self.disk.read(offset, size)
        if kind == WRITE:
            self.disk.write(offset, data)
        elif kind == FLUSH:
            self.disk.flush()
        else:
            raise ValueError(f"the drive has not offered requests of kind {kind}")
        return b""

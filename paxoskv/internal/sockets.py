"""What the kernel knows about a connection."""

from __future__ import annotations

import socket
import struct
import sys
from array import array
from asyncio import Transport
from contextlib import suppress
from fcntl import ioctl
from termios import TIOCOUTQ
from typing import NamedTuple

_SO_NWRITE = 0x1024
"""The socket option of macOS for the bytes in the send buffer. Python has no name for it."""
_TCP_INFO = struct.Struct("=52xI64xQQ")
"""Of Linux's `tcp_info`: tcpi_last_data_recv, tcpi_bytes_acked and tcpi_bytes_received."""
_UNSENT_BYTES_MAX = 128 << 10


class Progress(NamedTuple):
    """The bytes of a connection so far, including those of TLS. quiet_ms: since it last received any."""

    quiet_ms: int
    acknowledged_bytes: int
    received_bytes: int


def progress(transport: Transport) -> Progress | None:
    """Return the progress of a TCP connection, or None if the system does not report it."""
    sock = transport.get_extra_info("socket")
    if sys.platform == "linux" and sock is not None and sock.fileno() >= 0:
        with suppress(OSError, struct.error):
            return Progress(*_TCP_INFO.unpack(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)))
    return None


def keep_queue_short(transport: Transport) -> None:
    """Let the kernel take little more than it can send at once. What it has taken delays every later answer."""
    if (sock := transport.get_extra_info("socket")) is not None and sock.fileno() >= 0:
        with suppress(OSError, AttributeError):  # not every system has the option
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_BYTES_MAX)


def unacknowledged_bytes(transport: Transport) -> int:
    """Return the bytes in the kernel's send queue that are not acknowledged, or 0 if the system does not report it.

    That queue holds megabytes, and takes more only when a third of it is free. So the transport of a slow reader stands
    still for seconds, while this number moves.
    """
    sock, answer = transport.get_extra_info("socket"), array("i", [0])
    if sock is not None and sock.fileno() >= 0:
        with suppress(OSError):
            if sys.platform == "darwin":
                answer[0] = sock.getsockopt(socket.SOL_SOCKET, _SO_NWRITE)
            else:
                ioctl(sock.fileno(), TIOCOUTQ, answer)
    return answer[0]

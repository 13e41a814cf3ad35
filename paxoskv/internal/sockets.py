"""What the kernel knows about a connection."""

from __future__ import annotations

import sys
from array import array
from asyncio import Transport
from contextlib import suppress
from fcntl import ioctl
from socket import SOL_SOCKET
from termios import TIOCOUTQ

_SO_NWRITE = 0x1024
"""The socket option of macOS for the bytes in the send buffer. Python has no name for it."""


def unacknowledged_bytes(transport: Transport) -> int:
    """Return the bytes in the kernel's send queue that are not acknowledged, or 0 if the system does not report it.

    That queue holds megabytes, and takes more only when a third of it is free. So the transport of a slow reader stands
    still for seconds, while this number moves.
    """
    sock, answer = transport.get_extra_info("socket"), array("i", [0])
    if sock is not None and sock.fileno() >= 0:
        with suppress(OSError):
            if sys.platform == "darwin":
                answer[0] = sock.getsockopt(SOL_SOCKET, _SO_NWRITE)
            else:
                ioctl(sock.fileno(), TIOCOUTQ, answer)
    return answer[0]

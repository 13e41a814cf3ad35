"""Loopback ports: checking and reserving them."""

from __future__ import annotations

import socket
import sys

LOOPBACK = "127.0.0.1"
PEER_PORT_OFFSET = 100
HTTP_PORT_OFFSET = 200
"""In a cluster with a base port, node N serves clients on base + N. Its other ports are higher by these offsets."""


def why_taken(port: int) -> str | None:
    """Return why a server cannot listen on a port, or None if the port is free."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((LOOPBACK, port))
        except OSError as error:
            return error.strerror or str(error)
    return None


class Ports:
    """Reserves each port that it hands out, with a socket that is bound and never listens.

    A server that sets SO_REUSEADDR, as all servers here do, can still bind and listen there any number of times. The
    kernel gives the port to no other socket meanwhile.

    Only Linux lets the server bind beside that socket. Other systems get a port that is free, but not reserved.
    """

    def __init__(self) -> None:
        self._holders: list[socket.socket] = []

    def take(self) -> int:
        """Return a free port."""
        holder = socket.socket()
        try:
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind((LOOPBACK, 0))
        except OSError:
            holder.close()
            raise
        port: int = holder.getsockname()[1]
        if sys.platform == "linux":
            self._holders.append(holder)
        else:
            holder.close()
        return port

    def release(self) -> None:
        """Release all ports."""
        while self._holders:
            self._holders.pop().close()

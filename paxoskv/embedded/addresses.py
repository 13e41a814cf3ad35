"""Chooses the addresses that an application has not set.

The client port is 100 below the peer port and the HTTP port 100 above it, as in a local cluster. So replicas on one
host get different ports. A port that is taken is replaced by a free one, because the application did not ask for it.
"""

from __future__ import annotations

import errno
import logging
import random
import socket
import time
from collections.abc import Collection

from paxoskv.embedded.control import DEFAULT_ADDRESS, Options
from paxoskv.launcher.ports import HTTP_PORT_OFFSET, LOOPBACK, PEER_PORT_OFFSET
from paxoskv.net.addresses import is_wildcard
from paxoskv.node.config import is_loopback
from paxoskv.node.settings import parse_address

log = logging.getLogger(__name__)

_SPARE_PORTS = range(10_000, 30_000)
"""Below the ports that systems give to outgoing connections, one of which could take a port during a restart."""
_USABLE_PORTS = range(1024, 65_536)
_PREDECESSOR_S = 5.0
_POLL_S = 0.02

_claims: list[socket.socket] = []
"""UDP sockets with the numbers of this node's ports. They show other embedded nodes what is taken before it listens."""


def choose(options: Options, former: str) -> tuple[str, dict[str, str]]:
    """Return the node's peer address, and the settings of all its addresses.

    former: the peer address that the directory has had, or "".
    """
    given = {key: value for key, value in options.given.items() if key.startswith(("listen_", "advertise_")) and value}
    avoided = {parse_address(one)[1] for one in (*options.members, *given.values()) if ":" in one}
    if listen_peer := given.get("listen_peer", options.me):
        _wait_for_predecessor(*_split(listen_peer))
    else:
        listen_peer = _free(*_split(former or DEFAULT_ADDRESS), avoided, "peers")
    host, port = _split(listen_peer)
    me = options.me or (f"{LOOPBACK}:{port}" if is_wildcard(listen_peer) else listen_peer)
    chosen = {"listen_peer": listen_peer}
    if "listen_client" not in given:
        chosen["listen_client"] = _free(host, port - PEER_PORT_OFFSET, avoided, "clients")
        chosen["advertise_client"] = f"{_split(me)[0]}:{_split(chosen['listen_client'])[1]}"
    if "listen_http" not in given:
        local = host if is_loopback(host.strip("[]")) else LOOPBACK
        chosen["listen_http"] = _free(local, port - PEER_PORT_OFFSET + HTTP_PORT_OFFSET, avoided, "HTTP")
    return me, chosen | given


def _split(address: str) -> tuple[str, int]:
    """Return the host as it is written, and the port."""
    return address.rpartition(":")[0], parse_address(address)[1]


def _free(host: str, usual: int, avoided: Collection[int], whom: str) -> str:
    """Return an address with the usual port, or with another one if that is taken."""
    port = usual
    while (
        port in avoided
        or port not in _USABLE_PORTS
        or _is_taken(host, port, socket.SOCK_STREAM)
        or not _claim(host, port)
    ):
        port = random.choice(_SPARE_PORTS)
    if port != usual:
        log.warning("the usual port is taken", extra={"for": whom, "usual": usual, "address": f"{host}:{port}"})
    return f"{host}:{port}"


def _wait_for_predecessor(host: str, port: int) -> None:
    """Wait while another embedded node has the peer port.

    The node of a killed application needs a moment to stop. If its directory was removed, no lock shows that it runs.
    """
    end_s = time.monotonic() + _PREDECESSOR_S
    while not _claim(host, port) and time.monotonic() < end_s:
        time.sleep(_POLL_S)


def _claim(host: str, port: int) -> bool:
    """Claim a port for the life of this process. Return False if another process has."""
    return not _is_taken(host, port, socket.SOCK_DGRAM)


def _is_taken(host: str, port: int, kind: socket.SocketKind) -> bool:
    """Bind a port, and keep the socket if it is a claim. The node reports other errors when it opens the port."""
    try:
        family, _, _, _, address = socket.getaddrinfo(host.strip("[]"), port, type=kind)[0]
        with socket.socket(family, kind) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
            probe.bind(address)
            if kind == socket.SOCK_DGRAM:
                _claims.append(probe.dup())
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False

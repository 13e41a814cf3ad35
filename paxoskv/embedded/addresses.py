"""Chooses the addresses that an application has not set.

The client port is 100 below the peer port and the HTTP port 100 above it, as in a local cluster. So replicas on one
host get different ports. A port that is taken is replaced by a free one, because the application did not ask for it.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import random
import socket
import time
from collections.abc import Collection
from contextlib import suppress

from paxoskv.embedded.control import DEFAULT_ADDRESS, Options
from paxoskv.launcher.ports import HTTP_PORT_OFFSET, LOOPBACK, PEER_PORT_OFFSET
from paxoskv.net.addresses import is_name, is_wildcard
from paxoskv.node.config import is_loopback
from paxoskv.node.peers import loopback_warning
from paxoskv.node.runtime.exits import NOT_YET, NodeFailure
from paxoskv.node.settings import parse_address

log = logging.getLogger(__name__)

_SPARE_PORTS = range(10_000, 30_000)
"""Below the ports that systems give to outgoing connections, one of which could take a port during a restart."""
_USABLE_PORTS = range(1024, 65_536)
_PREDECESSOR_S = 5.0
_POLL_S = 0.02
HOST_S = 20.0
"""How long the node waits for its host's name and address. gunicorn kills a worker that needs 30 s to start."""
_HOST_POLL_S = 0.5

_claims: list[socket.socket] = []
"""UDP sockets with the numbers of this node's ports. They show other embedded nodes what is taken before it listens."""


def choose(options: Options, former: str) -> tuple[str, dict[str, str]]:
    """Return the node's peer address, and the settings of all its addresses.

    former: the peer address that the directory has had, or "". Raises: NodeFailure.
    """
    given = {key: value for key, value in options.given.items() if key.startswith(("listen_", "advertise_")) and value}
    avoided = {parse_address(one)[1] for one in (*options.members, *given.values()) if ":" in one}
    for key, address in {"listen_peer": options.me, **given}.items():
        if key in ("listen_peer", "listen_client") and address:
            _wait_for_host(key if key in given else "me", address)
    if listen_peer := given.get("listen_peer", options.me):
        _wait_for_predecessor(*_split(listen_peer))
    else:
        listen_peer = _free(*_split(former or DEFAULT_ADDRESS), avoided, "peers")
    _check_reachable(listen_peer, options)
    host, port = _split(listen_peer)
    me = options.me or (f"{LOOPBACK}:{port}" if is_wildcard(listen_peer) else listen_peer)
    chosen = {"listen_peer": listen_peer}
    if "listen_client" not in given:
        chosen["listen_client"] = _free(host, port - PEER_PORT_OFFSET, avoided, "clients")
        chosen["advertise_client"] = f"{_split(me)[0]}:{_split(chosen['listen_client'])[1]}"
    elif is_wildcard(given["listen_client"]):
        chosen["advertise_client"] = f"{_split(me)[0]}:{_split(given['listen_client'])[1]}"
    if "listen_http" not in given:
        local = host if is_loopback(host.strip("[]")) else LOOPBACK
        chosen["listen_http"] = _free(local, port - PEER_PORT_OFFSET + HTTP_PORT_OFFSET, avoided, "HTTP")
    return me, chosen | given


def hosts(options: Options) -> list[str]:
    """Return the hosts at which clients may reach the node."""
    given = (value for key, value in options.given.items() if key.startswith(("listen_", "advertise_")))
    named = [parse_address(one).host for one in (options.me, *given) if ":" in one and not is_wildcard(one)]
    return [*named, "localhost", LOOPBACK, "::1"]


def _wait_for_host(name: str, address: str) -> None:
    """Wait until the node can listen at a host. Raises: NodeFailure.

    A container or a machine often starts before its name is published, or while that still has its former address.
    name: the argument that gave the address.
    """
    host, port = parse_address(address)
    remedy = f', or set listen_peer="0.0.0.0:{port}" if it is forwarded to this machine' if name == "me" else ""
    end_s, told = time.monotonic() + HOST_S, None
    while problem := _why_not_local(host):
        message = f"cannot listen on {address}: {problem}. Correct {name}{remedy}"
        if time.monotonic() > end_s:
            raise NodeFailure(NOT_YET, message)
        if problem != told:
            told = problem
            log.warning(f"{message}. Waiting up to {HOST_S:g} s for it to change")
        time.sleep(_HOST_POLL_S)


def _why_not_local(host: str) -> str | None:
    """Return why a host is not this machine now, or None. The node reports other errors when it opens the port."""
    try:
        family, _, _, _, address = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)[0]
    except socket.gaierror as error:
        return f"the name cannot be looked up ({error.strerror})"
    try:
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            probe.bind(address)
    except OSError as error:
        if error.errno == errno.EADDRNOTAVAIL:
            return f"no interface of this machine has the address {address[0]}"
    return None


def _check_reachable(listen_peer: str, options: Options) -> None:
    """Warn if this machine's own name is a loopback address.

    A running node checks that too, but replicas that cannot reach each other never found a cluster and start one.
    """
    host = parse_address(listen_peer).host
    if not is_name(host) or not options.others:
        return
    with suppress(OSError):
        found = str(socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)[0][4][0])
        if is_loopback(found) and any(asyncio.run(loopback_warning.is_elsewhere(other)) for other in options.others):
            loopback_warning.warn("listen_peer", listen_peer, found)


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
    if _claim(host, port):
        return
    log.warning(
        f"waiting up to {_PREDECESSOR_S:g} s for UDP port {port} on {host}, with which an embedded node reserves its"
        " peer port. An earlier node may still be stopping. If another program uses that port, choose another peer port"
    )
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

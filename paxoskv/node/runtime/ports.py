"""Binds the ports of a node before any file is opened, and explains failures with a reason and a remedy."""

from __future__ import annotations

import errno
import logging
import socket
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from paxoskv.internal.command_lines import command_line
from paxoskv.net.addresses import is_name
from paxoskv.net.dialling import look_up
from paxoskv.node.runtime.exits import NOT_YET, USAGE, NodeFailure
from paxoskv.node.settings import ConfigError, parse_address

log = logging.getLogger(__name__)

OUTGOING = Path("/proc/sys/net/ipv4/ip_local_port_range")
RESERVED = Path("/proc/sys/net/ipv4/ip_local_reserved_ports")

BACKLOG = 4096
"""The listen backlog. After a failover all clients connect at once, and one that finds the backlog full retries only
after a second. The kernel's limit, net.core.somaxconn, is usually the same."""

_PASSING = (errno.EADDRINUSE, errno.EADDRNOTAVAIL, errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
"""Errors after which opening the port may succeed later."""


async def bind(address: str, whom: str) -> socket.socket:
    """Return a bound socket that does not listen yet, so that a port in use is detected before any file is opened.

    Raises: NodeFailure.
    """
    host, port = parse_address(address)
    try:
        target = (await look_up(host, port))[0]
        sock = socket.socket(target.family, socket.SOCK_STREAM)
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind(target.address)
        except OSError:
            sock.close()
            raise
    except OSError as error:
        raise cannot_listen(address, whom, error) from error
    if is_name(host):
        log.info("bound", extra={"for": whom, "address": address, "resolved": target.address[0]})
    return sock


async def is_local(address: str) -> bool:
    """Return whether the host of an address is this machine. A host that cannot be looked up is not."""
    with suppress(OSError, ConfigError):
        for target in await look_up(parse_address(address).host, 0):
            with suppress(OSError), socket.socket(target.family, socket.SOCK_STREAM) as sock:
                sock.bind(target.address)
                return True
    return False


def cannot_listen(address: str, whom: str, error: OSError) -> NodeFailure:
    """Return the failure for a bind error. Some are temporary: names and addresses appear late when a machine boots."""
    is_lookup = isinstance(error, socket.gaierror)
    may_pass = is_lookup or error.errno in _PASSING
    match error.errno:
        case errno.EADDRNOTAVAIL if not is_lookup:
            remedy = "No interface of this machine has that address, or none has it yet"
        case _ if is_lookup:
            remedy = "Name an address of this machine"
        case _:
            remedy = "Choose another port"
    reason = error.strerror or str(error)
    return NodeFailure(NOT_YET if may_pass else USAGE, f"cannot listen on {address} for {whom}: {reason}. {remedy}")


def warning_of(ports: Collection[int]) -> str | None:
    """Return a warning if any port lies in Linux's range of ephemeral ports, or None.

    An outgoing connection of any program can occupy such a port while the node restarts.
    """
    with suppress(OSError, ValueError):
        first, last = map(int, OUTGOING.read_text().split())
        parts = RESERVED.read_text().replace(",", " ").split()
        ranges = [part.partition("-") for part in parts]
        reserved = [range(int(low), int(high or low) + 1) for low, _, high in ranges]
        shared = [port for port in ports if first <= port <= last and not any(port in held for held in reserved)]
        if shared:
            wanted = ",".join([*parts, f"{min(shared)}-{max(shared)}"])  # sysctl replaces the whole list
            reserve = command_line("sysctl", f"net.ipv4.ip_local_reserved_ports={wanted}")
            return (
                f"port {min(shared)} is one that the system gives to outgoing connections ({first} to {last}), "
                f"so a node may find it taken when it starts again. Choose lower ports, or reserve these: {reserve}"
            )
    return None

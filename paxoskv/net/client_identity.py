"""How a node tells its clients apart: by the host that they connect from, and the program that their hello states."""

from __future__ import annotations

from struct import Struct
from typing import NamedTuple

NAME_BYTES_MAX = 128

_LAYOUT = Struct(f">I?{NAME_BYTES_MAX}s")
"""The pid, whether the connection is diagnostic, and the name in UTF-8, padded with zeros."""


class Program(NamedTuple):
    """The process behind a connection. The node cannot verify any of this.

    is_diagnostic: the connection belongs to `status`, `doctor` or `clients`. No block applies to it, and a node that
    has `connections_max` keeps a few places for it.
    """

    name: str
    pid: int = 0
    is_diagnostic: bool = False

    def encode(self) -> bytes:
        """Return the field of a hello. A name that is too long is cut."""
        return _LAYOUT.pack(self.pid, self.is_diagnostic, self.name.encode(errors="replace"))

    @staticmethod
    def decode(field: object) -> Program:
        """Return the program that a hello states. Later releases may append to the field."""
        if type(field) is not bytes or len(field) < _LAYOUT.size:
            return UNNAMED
        pid, is_diagnostic, name = _LAYOUT.unpack_from(field)
        return Program(name.rstrip(b"\0").decode(errors="replace") or UNNAMED.name, pid, is_diagnostic)


UNNAMED = Program("unnamed")
"""A client whose hello names no program."""
ETCD_CLIENT = Program("etcd-api")


def host_of(address: str) -> str:
    """Return the IP address in a peer's name. It is the same on every node, whether that listens on IPv6 or not."""
    return plain_host(address.rpartition(":")[0])


def plain_host(host: str) -> str:
    """Return an IP address without its zone, and an IPv4 address without its mapping into IPv6."""
    return host.removeprefix("::ffff:") if "." in host and "%" not in host else host.partition("%")[0]

"""Blocks, and the answer to CLIENTS of `paxoskv.net.protocol`. Later releases may add fields to that."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Annotated

from msgspec import Meta, Struct

from paxoskv.internal.untrusted_input import shown
from paxoskv.net.client_identity import NAME_BYTES_MAX, plain_host
from paxoskv.net.protocol import ProtocolError

COUNT_S_MAX = 60
BLOCK_S_MAX = 86_400
ROWS_MAX = 200
"""A node reports this many clients. If it has more, it leaves out those that take the least of everything."""

_Count = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]


class Block(Struct, frozen=True):
    """The clients that a node refuses. An empty field matches all."""

    host: str
    program: str


def to_block(host: str, program: str) -> Block:
    """Return a block, with its host written as a node writes it. Raises: ProtocolError."""
    if not host and not program:
        raise ProtocolError("a block needs a host, a program, or both")
    if len(program) > NAME_BYTES_MAX:
        raise ProtocolError(f"the name of a program has at most {NAME_BYTES_MAX} bytes")
    try:
        address = ip_address(host) if host else ""
    except ValueError:
        raise ProtocolError(f"the host must be one IP address, not {shown(host)}") from None
    return Block(plain_host(str(getattr(address, "ipv4_mapped", None) or address)), program)


class BlockRow(Struct):
    """refusals: the connections and the calls of etcd's API that the block has refused."""

    block: Block
    left_ms: _Count
    refusals: _Count


class ClientRow(Struct):
    """The connections of one program and user on one host, and what they did while the node counted.

    pids: the busiest first. certificate_end_s: the Unix time at which the first of their certificates expires.
    call: the most frequent one. key: what most of those calls were about. is_prefix: they only share that beginning.
    """

    host: str
    program: str
    user: str
    pids: tuple[_Count, ...]
    connections: _Count
    watches: _Count
    requests: _Count
    received_bytes: _Count
    sent_bytes: _Count
    certificate_end_s: int | None
    call: str
    key: bytes
    is_prefix: bool


class ClientReport(Struct):
    """The answer to CLIENTS. duration_ms: how long the node has counted. is_complete: no client was left out."""

    duration_ms: Annotated[int, Meta(ge=1)]
    clients: tuple[ClientRow, ...]
    is_complete: bool
    blocks: tuple[BlockRow, ...]

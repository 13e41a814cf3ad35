"""Keeps a replica that has given way to a rival from serving again whenever that rival is down (P63).

Without this, each restart of the winner would let the other side serve its own data for a while.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import msgspec

from paxoskv.embedded.control import Options
from paxoskv.node.api import NodeApi
from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.split_brain_detection import Outranked
from paxoskv.node.runtime.certificate_reload import Credentials
from paxoskv.node.runtime.exits import NodeFailure
from paxoskv.node.settings import ConfigError
from paxoskv.storage.data_directory import replace_file

FILE_NAME = "withdrawn.json"


class _Withdrawal(msgspec.Struct):
    """It holds only for this member and this list."""

    cluster: str
    node: int
    members: tuple[str, ...]
    reason: str


@asynccontextmanager
async def looking_out(
    options: Options, me: str, config: NodeConfig, credentials: Credentials | None
) -> AsyncIterator[Callable[[NodeApi], None]]:
    """Have the node look for rivals, and record it if it gives way. Given two arguments, this is an `ExtraPort`."""
    try:
        yield lambda node: node.lookout.follow(me, options.members)
    except Outranked as loss:
        if not loss.is_final:
            raise
        reason = str(loss).encode(errors="replace").decode()  # it has a path, which need not be UTF-8
        withdrawal = _Withdrawal(config.cluster_id, config.node, options.members, reason)
        replace_file(options.path / FILE_NAME, msgspec.json.encode(withdrawal))
        raise NodeFailure(loss.code, _message(options, reason)) from None


def check(config: NodeConfig, options: Options) -> None:
    """Raises: ConfigError if the replica has given way with the same list."""
    file = options.path / FILE_NAME
    try:
        found = msgspec.json.decode(file.read_bytes(), type=_Withdrawal)
    except FileNotFoundError:
        return
    except (OSError, ValueError) as error:
        why = f"{file} cannot be read: {error}. It says that this replica has given way to another cluster or a copy"
        raise ConfigError(_message(options, why)) from None
    if (found.cluster, found.node, found.members) == (config.cluster_id, config.node, options.members):
        raise ConfigError(_message(options, found.reason))


def _message(options: Options, reason: str) -> str:
    return f"{reason}. To keep this side instead, empty the other one, and delete {options.path / FILE_NAME}"

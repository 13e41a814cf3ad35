"""Keeps a replica that has given way to a rival from serving again whenever that rival is down (P63).

Without this, each restart of the winner would let the other side serve its own data for a while.
"""

from __future__ import annotations

import msgspec

from paxoskv.embedded.control import Options
from paxoskv.node.config import NodeConfig
from paxoskv.node.settings import ConfigError
from paxoskv.storage.directory import replace_file

FILE_NAME = "withdrawn.json"


class _Withdrawal(msgspec.Struct):
    """It holds only for this member and this list."""

    cluster: str
    node: int
    members: tuple[str, ...]
    reason: str


def withdraw(config: NodeConfig, options: Options, reason: str) -> str:
    """Record that the replica has given way, and return the message for it. Raises: StorageError."""
    withdrawal = _Withdrawal(config.cluster_id, config.node, options.members, reason.encode(errors="replace").decode())
    replace_file(options.path / FILE_NAME, msgspec.json.encode(withdrawal))
    return _message(options, reason)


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

"""Saves which founding member a directory is, because an embedded node has no configuration file that says so."""

from __future__ import annotations

from pathlib import Path

import msgspec

from paxoskv.node.config import NodeConfig
from paxoskv.node.runtime.exits import QUARANTINED, NodeFailure
from paxoskv.storage.data_directory import replace_file

RESTORED_NAME = "restored.json"
"""The charter that `paxoskv restore` leaves. With it, an application starts without knowing the new token."""


class FoundingRecord(msgspec.Struct, frozen=True):
    """The settings that identify a founding member. They stay the same when `members` changes."""

    node: int
    cluster: dict[int, str]
    cluster_token: str


def read_charter(file: Path) -> FoundingRecord | None:
    """Return the charter in a file, or None if there is no such file. Raises: NodeFailure."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=FoundingRecord)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.MsgspecError) as error:
        remedy = "Put the original back, or replace this node"
        raise NodeFailure(QUARANTINED, f"{file} cannot be read: {error}. {remedy}") from None


def save_charter(file: Path, config: NodeConfig) -> None:
    """Save the charter of a founding member durably. Raises: StorageError."""
    replace_file(file, msgspec.json.encode(FoundingRecord(config.node, dict(config.cluster), config.cluster_token)))

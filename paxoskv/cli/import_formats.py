"""Converts JSON exports from other stores, and recognizes binary files that cannot be imported."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

OURS: Final = "paxoskv"
CONSUL: Final = "consul"
ETCD: Final = "etcd"

MARKS: Final = {
    OURS: frozenset({"created", "modified", "key_base64", "value_base64"}),
    CONSUL: frozenset({"flags", "Flags"}),
    ETCD: frozenset({"create_revision", "mod_revision"}),
}
"""The fields that identify an entry's format: ours, `consul kv export` or Consul's HTTP API, and `etcdctl -w json`."""


def formats_of(document: Mapping[str, Any]) -> list[str]:
    """Return the formats whose fields an entry has: none if it was written by hand, several if it is ambiguous."""
    return [name for name, marks in MARKS.items() if not marks.isdisjoint(document)]


def converted(document: Mapping[str, Any], format: str) -> Mapping[str, Any]:
    """Convert an entry from another tool to the fields and encodings of `paxoskv export`."""
    if format == CONSUL:
        given = {name.lower(): content for name, content in document.items()}
        if "value" in given and given["value"] is None:
            given["value"] = ""
        ours = {"key": "key", "value": "value_base64", "flags": "flags", "session": "lease"}
        return {ours[name]: content for name, content in given.items() if name in ours}
    if format == ETCD:  # etcd omits empty fields
        encoded = {f"{name}_base64": document.get(name, "") for name in ("key", "value")}
        return {**encoded, "lease": document.get("lease")}
    return document


_PACKED: Final = {
    b"\x1f\x8b": ("gzip", "gunzip -c"),
    b"\x28\xb5\x2f\xfd": ("zstd", "zstd -dc"),
    b"\xfd7zXZ\0": ("xz", "xz -dc"),
    b"BZh": ("bzip2", "bunzip2 -c"),
}
_REDIS: Final = {b"REDIS": "a dump (RDB)", b"*": "a log (AOF)", b"file appendonly": "a list of logs (AOF)"}
_SQLITE: Final = b"SQLite format 3\0"
_BBOLT: Final = 16, b"\xed\xda\x0c\xed"
"""The offset and the magic number of an etcd database."""


def name_of(beginning: bytes, command: str) -> str | None:
    """Identify a file by its first bytes, and say what to do with it. Return None if it is unknown or may be text.

    command: the paxoskv command that was given the file.
    """
    for magic, (program, unpack) in _PACKED.items():
        if beginning.startswith(magic):
            return f"compressed with {program}: use `{unpack} FILE | paxoskv {command} -`"
    for magic, name in _REDIS.items():
        if beginning.startswith(magic):
            return f"{name} from Redis, which is not supported: see `paxoskv docs export`"
    at, magic = _BBOLT
    if beginning[at : at + len(magic)] == magic:
        return "an etcd snapshot, which is not supported: see `paxoskv docs export`"
    if beginning.startswith(_SQLITE) and command == "import":
        return "an SQLite database: if it is from `paxoskv backup`, use `paxoskv restore`"
    return None

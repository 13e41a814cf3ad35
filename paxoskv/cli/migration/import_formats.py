"""Converts JSON exports from other stores, and recognizes files that cannot be imported."""

from __future__ import annotations

import base64
import json
import math
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Final

from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.internal.untrusted_input import shown

OURS: Final = "paxoskv"
CONSUL: Final = "consul"
ETCD: Final = "etcd"

MARKS: Final = {
    OURS: frozenset({"created", "modified", "key_base64", "value_base64"}),
    CONSUL: frozenset({"flags", "Flags"}),
    ETCD: frozenset({"create_revision", "mod_revision"}),
}
"""The fields that identify an entry's format: ours, `consul kv export` or Consul's HTTP API, and `etcdctl -w json`."""

NOTHING: Final = (None, 0, "0", "")
"""The contents of a field that says nothing. Tools that edit these files may turn numbers into strings."""

_RELATIVE: Final = {"ttl_s": 1.0, "ttl": 1.0, "pttl": 0.001, "ttl_ms": 0.001}
"""The fields with a time to live, and their units in seconds: of our export, of redis-dump, and of scripts."""
_ABSOLUTE: Final = ("expiration", "expireat")
"""The fields with a time of expiry: of `rdb -c json`, and of scripts."""
_EXPIRIES: Final = frozenset({*_RELATIVE, *_ABSOLUTE})
_REDIS_GONE: Final = -2
"""Redis's TTL of a key that expired before it could be asked for."""

_CONSUL_FIELDS: Final = {"key": "key", "value": "value_base64", "flags": "flags", "session": "lease"}
_KNOWN: Final = {
    OURS: MARKS[OURS]
    | _EXPIRIES
    | {"key", "value", "lease", "expires", "flags", "version", "revision", "slot", "age_s"},
    CONSUL: frozenset({*_CONSUL_FIELDS, "createindex", "modifyindex", "lockindex"}),
    ETCD: MARKS[ETCD] | {"key", "value", "lease", "version"},
}
"""The fields that are imported, and the counters of the source, which the importing cluster replaces with its own."""
_PLAIN_REDIS: Final = {"type": ("string",), "encoding": ("string", "raw", "embstr", "int"), "db": NOTHING}
"""The fields of a Redis dump, with the contents that describe a plain key of its first database."""

BESIDE_LISTS: Final = frozenset({"header", "count", "total", "more", "revision", "slot", "age_s"})
"""The fields beside the list of entries in the output of `range -o json` and of etcdctl."""


def conversion(program: str) -> str:
    """Return the command that converts FILE with a program for jq, and imports the result."""
    return advice("`{} | {}`", command_line("jq", program, "FILE"), command_line("paxoskv import", "-"))


def formats_of(document: Mapping[str, Any]) -> list[str]:
    """Return the formats whose fields an entry has: none if it was written by hand, several if it is ambiguous."""
    return [name for name, marks in MARKS.items() if not marks.isdisjoint(document)]


def converted(document: Mapping[str, Any], format: str) -> Mapping[str, Any]:
    """Convert an entry from another tool to the fields and encodings of `paxoskv export`."""
    if format == CONSUL:
        given = {name.lower(): content for name, content in document.items()}
        if "value" in given and given["value"] is None:
            given["value"] = ""
        return {_CONSUL_FIELDS[name]: content for name, content in given.items() if name in _CONSUL_FIELDS}
    if format == ETCD:  # etcd omits empty fields
        encoded = {f"{name}_base64": document.get(name, "") for name in ("key", "value")}
        return {**encoded, "lease": document.get("lease")}
    return document


def unused_fields(document: Mapping[str, Any], format: str) -> list[str]:
    """Return the names of the fields of an entry whose contents an import loses."""
    known = _KNOWN[format]
    if document.keys() <= known:
        return []
    return [
        name
        for name, content in document.items()
        if (name.lower() if format == CONSUL else name) not in known
        and content not in (None, "", *_PLAIN_REDIS.get(name, ()))
        and not (name == "size" and "type" in document)
    ]


_REPLACED_BYTE: Final = re.compile(r"\ufffd|\\x[89a-fA-F][0-9a-fA-F]")
"""What exporters write for a byte that is not UTF-8: the replacement character, or an escape as in Python."""


def may_be_damaged(entry: Mapping[str, Any]) -> bool:
    """Whether the key or the value of a converted entry is text in which an exporter seems to have replaced bytes."""
    return any(isinstance(text := entry.get(name), str) and _REPLACED_BYTE.search(text) for name in ("key", "value"))


_EACH_ENTRY: Final = 'if type == "array" then .[] else . end | '
_DECODED: Final = r'if .type == "string" then .value_base64 = (.value | gsub("\\s"; "")) | del(.value) else . end'
_UNDAMAGED: Final = r'select(tojson | contains("\ufffd") | not)'

ONLY_STRINGS: Final = advice(
    ". Only the strings of Redis can be imported. To leave out the other keys, use {}",
    conversion(_EACH_ENTRY + 'select(.type == "string")'),
)


def describe_unfaithful_entry(entry: Mapping[str, Any]) -> str | None:
    """Identify a string in a dump of Redis that differs from what Redis held, and say what to do. Or return None.

    Only an entry with the fields of such a dump counts, because any other text may look the same by chance.
    """
    value = entry.get("value")
    if (
        entry.get("type") != "string"
        or not isinstance(value, str)
        or entry.keys().isdisjoint(("db", "size", "encoding"))
    ):
        return None
    size = str(entry.get("size")).removesuffix(".0")  # a number or a string
    if entry.get("encoding") == "base64" or size in map(str, _decoded_sizes(value)):
        return advice(
            "is in base64, as `redis-dump --base64` writes it. To import the original bytes, use {}",
            conversion(_EACH_ENTRY + _DECODED),
        )
    # U+FFFD takes three bytes in place of one, so a value that has the stated size is the original.
    is_value_damaged = "\ufffd" in value and size != str(len(value.encode(errors="surrogatepass")))
    if is_value_damaged or "\ufffd" in str(entry.get("key")):
        return advice(
            "has U+FFFD, which `rdb -c json` writes in place of bytes that are not UTF-8. To keep those bytes, use the"
            " loop in `paxoskv docs export`. To leave out the damaged keys, use {}",
            conversion(_EACH_ENTRY + _UNDAMAGED),
        )
    return None


def _decoded_sizes(text: str) -> tuple[int, ...]:
    """Return the numbers of bytes and of characters that lines of base64 stand for, or nothing for any other text."""
    try:
        decoded = base64.b64decode(text.replace("\r", "").replace("\n", ""), validate=True)
    except ValueError:
        return ()
    return (len(decoded), len(decoded.decode(errors="surrogateescape"))) if decoded else ()


_REDIS_TYPES: Final = ("string", "list", "set", "zset", "hash")
_REDIS_TO_LINES: Final = 'to_entries[] | {key} + .value | select(.type == "string") | del(select(.ttl < 0).expireat)'
"""The tool can give a permanent key a negative "ttl" and a past "expireat", for which an import would skip the key."""
_ZNODES_TO_LINES: Final = 'to_entries[] | {key, value_base64: (.value.content // "")}'
"""The content of a znode without data is null."""


def _name_of_nested_dump(document: Mapping[str, Any]) -> str | None:
    """Identify a dump that maps each key to an object, as settings may, and say how to convert it. Or return None."""
    if not document or not all(isinstance(entry, dict) for entry in document.values()):
        return None
    if all(one.keys() - _EXPIRIES == {"type", "value"} and one["type"] in _REDIS_TYPES for one in document.values()):
        return advice("a dump of redis-dump-load. To import its strings as keys, use {}", conversion(_REDIS_TO_LINES))
    if all(path.startswith("/") and one.keys() == {"content", "acls"} for path, one in document.items()):
        return advice(
            "zk-shell's dump of ZooKeeper, whose data is base64. To import each znode as one key, without its ACLs,"
            " use {}",
            conversion(_ZNODES_TO_LINES),
        )
    return None


def _name_of_wrapped_list(document: Mapping[str, Any]) -> str | None:
    """Identify a list of keys and values under a name that no export has, and say how to unwrap it. Or return None.

    Beside other settings, such a list is a setting itself.
    """
    names = document.keys() - BESIDE_LISTS
    if len(names) != 1 or names <= {"entries", "kvs"}:
        return None
    (name,) = names
    entries = document[name]
    if not (isinstance(entries, list) and entries and all(map(_has_key_and_value, entries))):
        return None
    program = f".[{json.dumps(name)}]"
    # The list stays whole, because one entry may show the format of all. Only Consul's may keep its capitals.
    if not all("key" in entry or formats_of(entry) for entry in entries):
        program += " | map(with_entries(.key |= ascii_downcase))"
    return advice("a list of keys and values under {}. To import each key, use {}", shown(name), conversion(program))


def _has_key_and_value(entry: Any) -> bool:
    return isinstance(entry, dict) and {"key", "value"} <= {name.lower().removesuffix("_base64") for name in entry}


def ttl_of(entry: Mapping[str, Any]) -> float | None:
    """Return the seconds that a converted entry has left, 0 if it has expired, or None if it names no expiry.

    Raises: ValueError.
    """
    if _EXPIRIES.isdisjoint(entry):
        return None
    for name in (*_ABSOLUTE, *_RELATIVE):  # a time of expiry stays true while the file ages
        if entry.get(name) in (None, ""):
            continue
        number = _number(name, entry[name])
        if number > 0:
            return max(0.0, number - time.time()) if name in _ABSOLUTE else number * _RELATIVE[name]
        if number == _REDIS_GONE or (number == 0 and ("expires" in entry or "type" in entry)):
            return 0.0  # in a file that was written by hand, 0 means no expiry
    return None


def _number(name: str, content: Any) -> float:
    """Return a number, or the Unix time of a date in a field of `_ABSOLUTE`. Raises: ValueError."""
    with suppress(ValueError, TypeError, OverflowError):
        if not isinstance(content, bool) and math.isfinite(number := float(content)):
            return number
    if name not in _ABSOLUTE:
        raise ValueError(f'has a "{name}" that is not a number: {shown(content)}')
    with suppress(ValueError, TypeError, OverflowError):
        if (moment := datetime.fromisoformat(content)).tzinfo is not None:
            return moment.timestamp()
    raise ValueError(f'has an "{name}" that is no Unix time, nor a date such as 2031-01-31T12:00:00Z: {shown(content)}')


_V2_MARKS: Final = frozenset({"modifiedIndex", "createdIndex"})
_V2_TO_LINES: Final = (
    "def leaves($until): ([$until, .expiration | values] | min) as $first"
    " | if .dir then .nodes[]? | leaves($first) else {key, value, expiration: $first} end; .node // . | leaves(null)"
)
"""A key expires with the first of its directories that does."""
_ETCDDUMP_TO_LINES: Final = ".. | objects | select(.dir | not) | {key, value, ttl}"


def name_of_document(document: Any) -> str | None:
    """Identify another tool's dump that would pass for settings, and say what to do with it. Or return None."""
    if not isinstance(document, dict):
        return None
    return _name_of_v2_answer(document) or _name_of_nested_dump(document) or _name_of_wrapped_list(document)


def _name_of_v2_answer(document: Mapping[str, Any]) -> str | None:
    """Identify a saved answer of etcd's v2 API. Settings can have a "node" too, so the fields inside it decide."""
    if {"errorCode", "message", "index"} <= document.keys():
        return f"an error message of etcd's v2 API, and has no keys: {shown(document['message'])}"
    node = document.get("node")
    is_answer = isinstance(node, dict) and _is_v2_node(node)
    if is_answer or (_is_v2_node(document) and isinstance(document.get("nodes"), list)):  # as after `jq .node`
        return advice("an answer of etcd's v2 API: use {}", conversion(_V2_TO_LINES))
    return None


def describe_directory(entry: Mapping[str, Any]) -> str | None:
    """Identify a directory in a file of etcddump, and say how to leave those out. Return None for any other entry."""
    if entry.get("dir") is not True or "key" not in entry:
        return None
    return advice(
        "is the directory {} of etcd's v2 API, as etcddump writes it, and has no value."
        " To import the keys without the directories, use {}",
        shown(entry["key"] or "/"),
        conversion(_ETCDDUMP_TO_LINES),
    )


def _is_v2_node(node: Mapping[str, Any]) -> bool:
    """Whether an object is a key or a directory of etcd's v2 API. The root directory has no name and no indexes."""
    return not _V2_MARKS.isdisjoint(node) or (node.get("dir") is True and node.keys() <= {"key", "dir", "nodes"})


_PACKED: Final = {
    b"\x1f\x8b": ("gzip", "gunzip -c"),
    b"\x28\xb5\x2f\xfd": ("zstd", "zstd -dc"),
    b"\xfd7zXZ\0": ("xz", "xz -dc"),
    b"BZh": ("bzip2", "bunzip2 -c"),
    b"PK\x03\x04": ("zip", "unzip -p"),
}
_AGE: Final = (b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE-----")
_REDIS: Final = {
    rb"REDIS\d{4}": "a dump (RDB)",
    rb"\*\d+\r\n": "a log (AOF)",
    rb"file appendonly": "a list of logs (AOF)",
}
"""The patterns of their beginnings. Text may begin with REDIS or * too, as a .env file or a list in Markdown does."""
_SQLITE: Final = b"SQLite format 3\0"
_BBOLT: Final = 16, b"\xed\xda\x0c\xed"
"""The offset and the magic number of an etcd database."""


def name_of(beginning: bytes, command: str) -> str | None:
    """Identify a file by its first bytes, and say what to do with it. Return None if it is unknown or may be text.

    command: the paxoskv command that was given the file.
    """
    for magic, (program, unpack) in _PACKED.items():
        if beginning.startswith(magic):
            pipeline = command_line(unpack, "FILE"), command_line("paxoskv", command, "-")
            return advice("compressed with {}: use `{} | {}`", program, *pipeline)
    if beginning.startswith(_AGE):
        return "encrypted with age: decrypt it first, as `paxoskv docs backup` shows"
    for pattern, name in _REDIS.items():
        if re.match(pattern, beginning):
            return f"{name} from Redis, which is not supported: see `paxoskv docs export`"
    at, magic = _BBOLT
    if beginning[at : at + len(magic)] == magic:
        return "an etcd snapshot, which is not supported: see `paxoskv docs export`"
    if beginning.startswith(_SQLITE) and command == "import":
        return "an SQLite database: if it is from `paxoskv backup`, use `paxoskv restore`"
    return None

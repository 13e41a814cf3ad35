"""Encodes the responses that carry keys, straight from the records of the store.

These are most of what the API sends, and building `messages` first would take several times as long. The tests decode
them with the message classes. A `header` argument is the encoded field 1 of a response.
"""

from __future__ import annotations

from collections.abc import Iterable

from paxoskv.grpc.protobuf import Part, delimited, delimited_parts, varint
from paxoskv.kv.history.recent_changes import Event
from paxoskv.kv.key_records import Record, is_deadline

Found = tuple[bytes, Record]


def key_value(tag: bytes, key: bytes, record: Record) -> bytes:
    """Return a `KeyValue` as a field. A key that expires by itself is shown without a lease."""
    value, created, modified, version, lease = record
    fields = varint(len(key)), key, varint(created), varint(modified), varint(version), varint(len(value))
    body = b"\x0a%b%b\x10%b\x18%b\x20%b\x2a%b" % fields
    if not value:  # left out as in etcd: Go programs can tell an empty value from nil
        body = body[:-2]
    tail = b"\x30" + varint(lease) if lease and not is_deadline(lease) else b""
    return b"".join((tag, varint(len(body) + len(value) + len(tail)), body, value, tail))


def inner_header(revision: int) -> bytes:
    """Return the header of a response within a transaction: it has only the revision."""
    return delimited(1, b"\x18" + varint(revision))


def with_key(header: bytes, key: bytes, record: Record | None) -> bytes:
    """Return a `PutResponse` or a `LeaderResponse`."""
    return header if record is None else header + key_value(b"\x12", key, record)


def single(header: bytes, key: bytes, record: Record | None) -> bytes:
    """Return the `RangeResponse` for one key."""
    return header if record is None else header + key_value(b"\x12", key, record) + b"\x20\x01"


def kvs(found: Iterable[Found]) -> bytes:
    """Return the keys of a `RangeResponse`."""
    return b"".join([key_value(b"\x12", key, record) for key, record in found])


def counted(total: int, more: int) -> bytes:
    """Return the end of a `RangeResponse`."""
    return (b"\x18\x01\x20" if more else b"\x20") + varint(total)


def deleted(header: bytes, count: int) -> bytes:
    """Return the beginning of a `DeleteRangeResponse`."""
    return header + b"\x10" + varint(count)


def prev_kvs(found: Iterable[Found]) -> bytes:
    """Return the keys of a `DeleteRangeResponse`."""
    return b"".join([key_value(b"\x1a", key, record) for key, record in found])


def txn(header: bytes, succeeded: int, results: Iterable[tuple[int, list[Part]]]) -> list[Part]:
    """Return a `TxnResponse` in parts, because a result may be too large to copy.

    results: for each operation, the field number in `ResponseOp` and the parts of its response.
    """
    parts: list[Part] = [header, b"\x10\x01" if succeeded else b""]
    for one in results:
        parts += delimited_parts(3, delimited_parts(*one))
    return parts


def event(revision: int, change: Event, with_previous: bool) -> bytes:
    """Return one event of a `WatchResponse`."""
    key, record, previous = change
    if record is None:
        body = b"\x08\x01" + delimited(2, delimited(1, key) + b"\x18" + varint(revision))
    else:
        body = key_value(b"\x12", key, record)
    if with_previous and previous is not None:
        body += key_value(b"\x1a", key, previous)
    return delimited(11, body)

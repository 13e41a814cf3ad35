"""Like `responses`, for the JSON gateway. Transcoding many keys from protobuf would take ten times as long."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable

from paxoskv.etcd.messages import RangeResponse
from paxoskv.etcd.responses import Found
from paxoskv.grpc.protobuf import MASK_64, Part
from paxoskv.grpc.protojson import transcode
from paxoskv.kv.history.recent_changes import Event
from paxoskv.kv.key_records import Record, is_deadline

_SIGN = 1 << 63


def event(revision: int, change: Event, with_previous: bool) -> bytes:
    """Return a comma and an event."""
    key, record, previous = change
    if record is None:
        text = b'"type":"DELETE","kv":{"key":"%b","mod_revision":"%d"}' % (b64encode(key), revision)
    else:
        text = b'"kv":' + key_value(key, record)
    if with_previous and previous is not None:
        return b',{%b,"prev_kv":%b}' % (text, key_value(key, previous))
    return b",{%b}" % text


def key_value(key: bytes, record: Record) -> bytes:
    """Return a `KeyValue`."""
    value, created, modified, version, lease = record
    text = b'"create_revision":"%d","mod_revision":"%d","version":"%d"' % (created, modified, version)
    of_value = b',"value":"%b"' % b64encode(value) if value else b""
    of_lease = b',"lease":"%d"' % ((lease + _SIGN & MASK_64) - _SIGN) if lease and not is_deadline(lease) else b""
    return b'{"key":"%b",%b%b%b}' % (b64encode(key), text, of_value, of_lease)


def kvs(found: Iterable[Found]) -> bytes:
    """Return some keys of a `RangeResponse`, for `range_of`."""
    return b",".join([key_value(key, record) for key, record in found])


def range_of(header: bytes, listed: list[Part], counted: bytes) -> list[Part]:
    """Return a `RangeResponse`. listed: from `kvs`. header, counted: the fields before and after them, in protobuf."""
    parts = [part for some in listed if len(some) for part in (b",", some)][1:]
    if not parts:
        return [whole_range(header + counted)]
    return [whole_range(header).removesuffix(b"}") + b',"kvs":[', *parts, b"]," + whole_range(counted)[1:]]


def whole_range(response: bytes) -> bytes:
    """Return a `RangeResponse` that is given in protobuf."""
    return b"".join(transcode(RangeResponse, response))

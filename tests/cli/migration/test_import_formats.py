"""Files that people bring from Consul, etcd and Redis, or have edited: read as they are meant, or refused by name."""

from __future__ import annotations

import gzip
import io
import json
from types import SimpleNamespace
from typing import Any

import pytest

from paxoskv.cli.migration.import_parser import BadLine, Remarks, WrongFile, read_entries
from tests.cli.migration.parsing import TWO, pairs, read

CONSUL = [
    {"key": "a", "flags": 0, "value": "NQ=="},
    {"key": "folder/", "flags": 0, "value": ""},
    {"key": "b", "flags": 42, "value": "/w=="},
]
CONSUL_API = [
    {"LockIndex": 0, "Key": entry["key"], "Flags": entry["flags"], "Value": entry["value"] or None, "CreateIndex": 7}
    for entry in CONSUL
]
ETCD: dict[str, Any] = {
    "header": {"cluster_id": 14841639068965178418, "member_id": 10276657743932975437, "revision": 4, "raft_term": 2},
    "kvs": [
        {"key": "YQ==", "create_revision": 2, "mod_revision": 3, "version": 2, "value": "NQ=="},
        {"key": "Zm9sZGVyLw==", "create_revision": 4, "mod_revision": 4, "version": 1},
        {"key": "Yg==", "create_revision": 4, "mod_revision": 4, "version": 1, "value": "/w==", "lease": 7587},
    ],
    "count": 3,
}
FIVE = [(b"a", b"5"), (b"folder/", b""), (b"b", b"\xff")]


@pytest.mark.parametrize("indent", [None, "\t"])
@pytest.mark.parametrize("document", [CONSUL, CONSUL_API, ETCD], ids=["consul kv export", "Consul's API", "etcdctl"])
def test_values_are_decoded_from_the_exports_of_other_stores(document: Any, indent: str | None) -> None:
    """`NQ==` was stored instead of 5, and the exit code was 0."""
    text = json.dumps(document, indent=indent)
    assert pairs(text) == FIVE
    assert [line.has_flags for line in read(text)] == [False, False, document is not ETCD]
    assert [line.has_lease for line in read(text)] == [False, False, document is ETCD]


def test_entries_of_other_stores_may_stand_in_lines() -> None:
    """As `jq -c '.kvs[]'` prints them."""
    assert pairs("\n".join(map(json.dumps, CONSUL))) == FIVE
    assert pairs("\n".join(json.dumps(entry) for entry in (ETCD["kvs"][0], ETCD["kvs"][2]))) == [FIVE[0], FIVE[2]]
    assert read(json.dumps({"header": {"revision": 1}})) == [], "nothing was found"


def warnings(*documents: Any) -> str:
    remarks = Remarks()
    list(read_entries(io.BytesIO("\n".join(map(json.dumps, documents)).encode()), None, remarks))
    return "; ".join(remarks.warnings())


def test_a_list_has_one_format() -> None:
    """Consul does not need "flags", so entries that were added by hand have none."""
    bare = {"key": "c", "value": "NQ=="}
    assert pairs(json.dumps([bare, *CONSUL])) == [(b"c", b"5"), *FIVE]
    assert pairs(json.dumps({"header": {}, "kvs": [{"key": "Yw==", "value": "NQ=="}]})) == [(b"c", b"5")]
    for lines in ([bare, *CONSUL], [*CONSUL, bare]):
        with pytest.raises(BadLine, match="may be plain text: choose with --format"):
            read("\n".join(map(json.dumps, lines)))


REDIS = {"db": 0, "key": "a", "ttl": -1, "type": "string", "value": "x", "size": 1, "encoding": "string"}
OURS = {"key": "a", "value": "NQ==", "created": 1, "modified": 1, "version": 1, "lease": 0}


@pytest.mark.parametrize(
    "document",
    [
        CONSUL,
        CONSUL_API,
        ETCD,
        REDIS,
        OURS,
        {"entries": [OURS], "count": 1, "more": False},
        {"key": "a", "value": "blue"},
    ],
)
def test_a_whole_file_needs_no_warning(document: Any) -> None:
    assert warnings(document) == ""


@pytest.mark.parametrize(
    ("document", "warning"),
    [
        ({"entries": [OURS], "others": [OURS]}, "not imported: 'others' (1)"),
        ([{**REDIS, "db": 3}, {**REDIS, "db": 4, "encoding": "lzf"}], "not imported: 'db' (2), 'encoding' (1)"),
        ([{**CONSUL[0], "namespace": "team", "ttl": 5}], "not imported: 'namespace' (1), 'ttl' (1)"),
        ({**OURS, **{f"field {number}": 1 for number in range(99)}}, "'field 19' (1), and others"),
        ([{"key": "a", "value": "NQ=="}, {"key": "b", "value": ""}], "all values look like base64"),
    ],
)
def test_ignored_data_causes_warnings(document: Any, warning: str) -> None:
    assert warning in warnings(document)


@pytest.mark.parametrize(
    ("document", "problem"),
    [
        ({"header": {}, "count": "7"}, "it has 0 of 7 keys"),
        ({**ETCD, "more": True, "count": 9}, "it has 3 of 9 keys"),
        ({"entries": [OURS], "count": 1, "more": True}, "it says that there are more"),
        ({"entries": [OURS], "count": 1, "total": 2}, "it has 1 of 2 keys"),
    ],
)
def test_an_incomplete_list_is_refused(document: Any, problem: str) -> None:
    with pytest.raises(BadLine, match=f"line 1: is incomplete: {problem}"):
        read(json.dumps(document))


@pytest.mark.parametrize("value", ["a-b-c=", "N Q==", "say: NQ==", "x.y.z="])
def test_a_value_with_characters_outside_base64_is_not_taken_for_it(value: str) -> None:
    assert "base64" not in warnings([{"key": "a", "value": "NQ=="}, {"key": "b", "value": value}])


@pytest.mark.parametrize(
    ("fields", "ttl_s"),
    [
        ({"ttl": 25}, 25),
        ({"ttl": "25"}, 25),
        ({"pttl": 1500}, 1.5),
        ({"ttl": -1}, None),
        ({"ttl": -2}, 0),
        ({"ttl": 0}, None),
        ({"ttl": 0, "type": "string"}, 0),
        ({"ttl_s": 0.0, "expires": True}, 0),
        ({"expiration": "1970-01-01T02:00:00.5+01:00"}, 2600.5),
        ({"expireat": 1060, "ttl": 500}, 60),
        ({"expireat": 900}, 0),
    ],
)
def test_an_expiry_is_read(monkeypatch: pytest.MonkeyPatch, fields: dict[str, Any], ttl_s: float | None) -> None:
    monkeypatch.setattr("paxoskv.cli.migration.import_formats.time", SimpleNamespace(time=lambda: 1000.0))
    (line,) = read(json.dumps({"key": "a", "value": "x", **fields}))
    assert (line.ttl_s, line.has_lease) == (ttl_s, ttl_s is not None)


def test_keys_that_only_look_damaged_are_read_and_named() -> None:
    pickled = {"key": "session", "value": "\ufffd\x04K\x01."}
    warning = warnings([REDIS, pickled, {"key": "id\ufffd", "value": "1"}, {"key": "zip", "value": r"\x8B"}])
    assert "damaged 3 keys: 'session', 'id\ufffd', 'zip'. " in warning
    assert "the loop in `paxoskv docs export`" in warning
    many = warnings([{**pickled, "key": f"s{number}"} for number in range(1000)])
    assert "damaged 1,000 keys: 's0', " in many
    assert "'s9', and others. " in many


@pytest.mark.parametrize("entry", [{"key": "a", "value": "\ufffd", "created": 1}, {"key": "a", "value_base64": "77+9"}])
def test_a_replacement_character_that_was_really_stored_causes_no_warning(entry: dict[str, object]) -> None:
    assert not warnings(entry)


def test_a_list_of_redis_is_refused_as_such() -> None:
    with pytest.raises(BadLine, match="Only the strings of Redis"):
        read(json.dumps([{"db": 0, "key": "jobs", "type": "list", "values": ["a"]}]))


def test_an_ambiguous_file_needs_the_format_option() -> None:
    mixed = json.dumps({"key": "a", "value": "NQ==", "flags": 0, "created": 7})
    with pytest.raises(BadLine, match="has fields of paxoskv and of consul: choose one with --format"):
        read(mixed)
    found = [list(read_entries(io.BytesIO(mixed.encode()), format)) for format in ("paxoskv", "consul")]
    assert [line.value for (line,) in found] == [b"NQ==", b"5"]
    keys_only = json.dumps({"header": {}, "kvs": [{"key": "YQ==", "create_revision": 2}]})
    with pytest.raises(BadLine, match=r"--keys-only.* use --format etcd"):
        read(keys_only)
    assert [line.value for line in read_entries(io.BytesIO(keys_only.encode()), "etcd")] == [b""]


def test_a_key_that_a_session_of_consul_holds_had_a_lease() -> None:
    """So `--skip-leased` leaves out its locks."""
    assert [line.has_lease for line in read(json.dumps([{**CONSUL_API[0], "Session": "adf4238a-882b"}]))] == [True]


@pytest.mark.parametrize("value", [{"value": 0}, {"value": False}, {}])
def test_a_value_of_consul_that_is_no_text_is_not_taken_for_an_empty_one(value: dict[str, object]) -> None:
    with pytest.raises(BadLine, match=r"is not a string|has neither"):
        read(json.dumps([{"key": "a", "flags": 0, **value}]))


def test_a_value_of_consul_that_is_no_base64_is_refused() -> None:
    with pytest.raises(BadLine, match=r"entry 1 has a .* that cannot be read"):
        read('[{"key": "a", "flags": 0, "value": "5"}]')


@pytest.mark.parametrize(
    ("data", "name"),
    [
        (b"SQLite format 3\0\x10\0", "`paxoskv restore`"),
        (b"REDIS0011\xfa\tredis-ver", r"a dump \(RDB\) from Redis"),
        (b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n", r"a log \(AOF\) from Redis"),
        (b"file appendonly.aof.1.base.rdb seq 1 type b\n", "from Redis"),
        (bytes(8) + b"\x04" + bytes(7) + b"\xed\xda\x0c\xed\x02", "an etcd snapshot"),
        (gzip.compress(TWO.encode(), mtime=0), "gunzip -c FILE"),
    ],
)
def test_a_binary_file_is_refused_with_the_name_of_its_format(data: bytes, name: str) -> None:
    """A backup was said to have the byte 0x9b in some line."""
    with pytest.raises(WrongFile, match=name):
        read(data)


@pytest.mark.parametrize("text", ["REDIS_HOST=cache\n", "REDIS=1\n", "* first point\n", "*.log\n"])
def test_text_that_begins_like_a_file_of_redis_is_not_called_one(text: str) -> None:
    with pytest.raises(BadLine, match="invalid JSON"):
        read(text)


@pytest.mark.parametrize("indent", [2, 4, "\t"])
def test_documents_may_be_spread_over_lines(indent: int | str) -> None:
    """As `jq` prints the lines of an export that it has edited."""
    documents = [json.loads(line) for line in TWO.splitlines()] + [{"key": "[{", "value": '"}\\', "lease": 0}]
    spread = "\n".join(json.dumps(document, indent=indent) for document in documents)
    found = [(1, "ä".encode(), b"1"), (5, b"b", b"zwei\n"), (9, b"[{", b'"}\\')]
    assert [(line.number, line.key, line.value) for line in read(spread)] == found


def test_a_mistake_in_a_long_document_is_found_before_its_end() -> None:
    """A missing bracket in the first line is reported before the file fills the memory."""
    lines = io.BytesIO(b'{"key": "a"\n' + b'{"key": "b", "value": "1"}\n' * 100_000)
    with pytest.raises(BadLine, match="line 2: the document that begins in line 1 cannot be read"):
        list(read_entries(lines))
    assert lines.tell() < 1_000


def test_a_long_document_is_read_in_time_that_grows_with_it() -> None:
    document = {"entries": [{"key": f"k{number}", "value": "v"} for number in range(20_000)]}
    assert len(read(json.dumps(document, indent=1))) == 20_000

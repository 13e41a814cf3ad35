"""`export` and `import`: everything at one revision, and every key once, however often it is tried."""

from __future__ import annotations

import json
import os
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from paxoskv.cli.migration import exporting, import_batches, import_writer
from paxoskv.errors import Compacted
from paxoskv.kv.limits import KvLimits
from tests.cli.conftest import Shell, feed


def written(path: Path, keys: dict[str, str], **more: object) -> str:
    """Write a file of lines, and return its name."""
    path.write_text("".join(json.dumps({"key": key, "value": value, **more}) + "\n" for key, value in keys.items()))
    return str(path)


async def test_import_restores_all_exported_keys(shell: Shell, tmp_path: Path) -> None:
    """Also bytes that are no text, and more keys than one page or one transaction has."""
    keys = {b"k%04d" % number: b"v%d" % number for number in range(1_200)} | {b"\xff\0": b"\xfe", b"a": "ä\n".encode()}
    shell.seed(keys)
    exported = await shell("export")
    path = tmp_path / "all.jsonl"
    saved = await shell("export", "--file", str(path), "-o", "json")
    assert saved.document == {"file": str(path), "keys": 1_202, "revision": 1_202}
    assert path.read_bytes() == exported.out
    assert os.listdir(tmp_path) == ["all.jsonl"]
    for key in keys:
        shell.delete(key)
    assert (await shell("import", str(path))).out == b"1,202 created\n"
    assert {key: shell.value(key) for key in keys} == keys


async def test_an_import_may_end_within_one_tick_of_a_coarse_clock(
    shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(import_writer, "time", SimpleNamespace(**vars(time) | {"monotonic": lambda: 1.0}))
    outcome = await shell("import", written(tmp_path / "one.jsonl", {"a": "1"}))
    assert (outcome.code, outcome.out) == (0, b"1 created\n")


async def test_an_export_has_the_keys_of_a_prefix(shell: Shell) -> None:
    shell.seed({b"a/1": b"x", b"b": b"y"})
    (line,) = (await shell("export", "a/")).out.splitlines()
    assert json.loads(line) == {"key": "a/1", "value": "x", "created": 1, "modified": 1, "version": 1, "lease": 0}
    assert (await shell("export", "none")).out == b""


async def test_an_export_that_is_overtaken_leaves_the_file_before(
    shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "all.jsonl"
    path.write_text("before")

    async def overtaken(*_: object) -> None:
        raise Compacted("revision 7 is forgotten", 9)

    monkeypatch.setattr(exporting, "_write", overtaken)
    outcome = await shell("export", "--file", str(path))
    assert outcome.code == 1
    assert "the export is incomplete" in outcome.err
    assert f"paxoskv --endpoints {shell.endpoints} backup" in outcome.err
    assert (os.listdir(tmp_path), path.read_text()) == (["all.jsonl"], "before")


async def test_a_second_try_writes_nothing_twice(shell: Shell, tmp_path: Path) -> None:
    path = written(tmp_path / "f", {"a": "1", "b": "2"})
    await shell("import", path)
    revision = shell.nodes[0].store.machine.revision
    counts = (await shell("import", path, "-o", "json")).document
    assert counts == {"created": 0, "unchanged": 2, "overwritten": 0, "kept": 0, "lost_lease": 0, "lost_flags": 0}
    assert shell.nodes[0].store.machine.revision == revision


async def test_import_keeps_existing_values_unless_overwrite_is_given(shell: Shell, tmp_path: Path) -> None:
    shell.seed({b"b": b"newer"})
    path = written(tmp_path / "f", {"a": "1", "b": "2"})
    kept = await shell("import", path)
    assert (kept.code, kept.out) == (1, b"1 created, 1 kept\n")
    assert "1 key with different values left unchanged: 'b'; see --overwrite" in kept.err
    assert shell.value(b"b") == b"newer"
    replaced = await shell("import", path, "--overwrite")
    assert (replaced.code, replaced.out) == (0, b"1 unchanged, 1 overwritten\n")
    assert shell.value(b"b") == b"2"


async def test_existing_values_need_not_fit_in_one_reply(shell: Shell, tmp_path: Path) -> None:
    """A put that finds its key returns the value."""
    shell.seed({b"k%d" % number: bytes(KvLimits().reply_bytes_max // 2) for number in (1, 2, 3)})
    path = written(tmp_path / "f", {f"k{number}": "v" for number in range(5)})
    assert (await shell("import", path)).out == b"2 created, 3 kept\n"
    assert (await shell("import", path, "--overwrite")).out == b"2 unchanged, 3 overwritten\n"


async def test_a_transaction_is_filled_with_keys(shell: Shell, tmp_path: Path) -> None:
    keys = {f"k{number}": "v" for number in range(KvLimits().txn_operations_max)}
    assert (await shell("import", written(tmp_path / "f", keys))).code == 0
    assert shell.nodes[0].store.machine.revision == 1


async def test_the_last_line_of_a_key_counts(shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its transactions are under way at the same time as those of other keys."""
    monkeypatch.setattr(import_batches, "BATCH_KEYS", 2)
    lines = [json.dumps({"key": f"k{number % 3}", "value": str(number)}) for number in range(30)]
    (tmp_path / "f").write_text("\n".join(lines))
    assert (await shell("import", str(tmp_path / "f"), "--overwrite")).code == 0
    assert [shell.value(b"k%d" % number) for number in range(3)] == [b"27", b"28", b"29"]


@pytest.mark.parametrize("where", [1, 40, 100])
async def test_a_line_that_the_store_refuses_is_named_and_the_lines_before_are_there(
    shell: Shell, tmp_path: Path, where: int
) -> None:
    keys = {f"k{number}": "v" * (1_600_000 if number == where else 1) for number in range(1, 101)}
    outcome = await shell("import", written(tmp_path / "f", keys))
    assert outcome.code == 2
    assert f"line {where}: key 'k{where}' is refused" in outcome.err
    assert shell.value(b"k%d" % where) is None
    assert all(shell.value(b"k%d" % number) == b"v" for number in range(1, where))


async def test_import_names_a_malformed_line_and_can_begin_at_any_line(shell: Shell, tmp_path: Path) -> None:
    path = tmp_path / "f"
    written(path, {"a": "1", "b": "2"})
    with path.open("a") as file:
        file.write('{"key": "c"\n')
    outcome = await shell("import", str(path), "-o", "json")
    assert outcome.code == 2
    assert outcome.document["code"] == "bad_line"
    assert "line 3: " in outcome.err
    path.write_text(path.read_text().replace('"c"', '"c", "value": "3"}'))
    assert (await shell("import", str(path), "--from-line", "3")).out == b"1 created\n"


async def test_the_rest_of_a_line_with_many_keys_is_not_called_imported(
    shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Consul and etcd write all of their keys as one document."""
    monkeypatch.setattr(import_batches, "BATCH_KEYS", 2)
    entries = [{"key": key, "value": "v"} for key in ("k0", "k1", "k2", "k3", "long" * 2000)]
    (tmp_path / "f").write_text('{"key": "a", "value": "v"}\n' + json.dumps(entries))
    outcome = await shell("import", str(tmp_path / "f"))
    assert "line 2: key 'longlong" in outcome.err
    assert "again, with --from-line 2" in outcome.err


async def test_keys_can_move_on_the_way(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    feed(monkeypatch, b'{"key": "old/a", "value": "1"}\n{"key": "b", "value": "2"}\n')
    outcome = await shell("import", "-", "--strip-prefix", "old/", "--prefix", "new/")
    assert "line 2: key 'b' does not begin with 'old/'" in outcome.err
    assert outcome.code == 2
    feed(monkeypatch, b'{"key": "old/a", "value": "1"}\n')
    assert (await shell("import", "-", "--strip-prefix", "old/", "--prefix", "new/")).code == 0
    assert shell.value(b"new/a") == b"1"


@pytest.mark.parametrize(
    ("options", "code", "keys"),
    [
        ([], 1, [b"plain"]),
        (["--no-keep-ttl"], 1, [b"plain"]),
        (["--skip-leased"], 0, [b"plain"]),
        (["--no-skip-leased"], 0, [b"lock", b"plain"]),
    ],
)
async def test_the_key_of_a_lease_becomes_permanent_only_on_request(
    shell: Shell, monkeypatch: pytest.MonkeyPatch, options: list[str], code: int, keys: list[bytes]
) -> None:
    feed(monkeypatch, b'{"key": "lock", "value": "me", "lease": 7}\n{"key": "plain", "value": "1"}')
    outcome = await shell("import", "-", *options)
    assert (outcome.code, shell.keys(b""), "pass --skip-leased" in outcome.err) == (code, keys, bool(code))
    # The same number names another lease in another cluster, and the key must not expire with that one.
    assert {json.loads(line)["lease"] for line in (await shell("export")).out.splitlines()} == {0}


async def ttls_s(shell: Shell, prefix: str = "") -> list[float | None]:
    return [json.loads(line).get("ttl_s") for line in (await shell("export", prefix)).out.splitlines()]


async def test_keys_keep_their_ttls_by_default(shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_batches, "time", SimpleNamespace(monotonic=lambda: 0.0))
    await shell("put", "a/1", "v", "--ttl", "600")
    await shell("put", "a/2", "v", "--ttl", "9000.5")
    await shell("put", "a/3", "v")
    path = str(tmp_path / "f")
    await shell("export", "--file", path)
    copy = ("import", path, "--prefix", "b/")
    assert (await shell(*copy, "--no-keep-ttl", "--skip-leased")).out == b"1 created\n"
    permanent = await shell(*copy, "--no-keep-ttl")
    assert (permanent.code, "2 keys had a lease or a time to live" in permanent.err) == (0, True)
    assert await ttls_s(shell, "b/") == [None, None, None]
    refused = await shell(*copy)
    assert (refused.code, refused.out) == (1, b"1 unchanged, 2 kept\n"), "a permanent key is not the same"
    assert "or without a TTL" in refused.err
    replaced = await shell(*copy, "--overwrite")
    assert (replaced.code, replaced.out, replaced.err) == (0, b"1 unchanged, 2 overwritten\n", "")
    assert await ttls_s(shell, "b/") == [600, 9000.5, None]
    assert (await shell(*copy, "--keep-ttl")).out == b"3 unchanged\n"


async def test_the_wait_for_the_end_of_the_input_prolongs_no_ttl(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    read_s, written_s = 0.0, 100.0
    monkeypatch.setattr(import_batches, "time", SimpleNamespace(monotonic=iter((read_s, written_s)).__next__))
    feed(monkeypatch, b'{"key": "a", "value": "", "ttl": 60}\n{"key": "b", "value": "", "ttl": 600}')
    assert "1 key skipped: expired" in (await shell("import", "-")).err
    assert await ttls_s(shell) == [500]


async def test_import_warns_of_expired_keys_and_ignored_fields(shell: Shell, tmp_path: Path) -> None:
    path = written(tmp_path / "f", {"a": "1", "b": "2"}, expiration="2001-01-01T00:00:00Z", note="x")
    outcome = await shell("import", path, "-o", "json")
    assert outcome.document["warnings"] == ["these fields were not imported: 'note' (2)", "2 keys skipped: expired"]
    assert (outcome.code, outcome.err.count("warning: "), shell.keys(b"")) == (0, 2, [])


@pytest.mark.parametrize("text", ["", "\n", "[]", '{"header": {}}', '{"entries": [], "count": 0, "more": false}'])
async def test_an_empty_input_fails_unless_it_is_allowed(shell: Shell, tmp_path: Path, text: str) -> None:
    (path := tmp_path / "f").write_text(text)
    refused = await shell("import", str(path), "-o", "json")
    assert (refused.code, refused.document["code"], "--allow-empty" in refused.err) == (1, "empty_input", True)
    allowed = await shell("import", str(path), "--allow-empty")
    assert (allowed.code, allowed.out, allowed.err) == (0, b"no keys\n", "")


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"ttl": 1e30}, "key 'a' would live for over 100 years"),
        ({"expireat": 1_900_000_000_000}, "key 'a' would live for over 100 years"),
        ({"ttl": "30s"}, 'has a "ttl" that is not a number'),
        ({"expiration": "01/02/2031"}, 'has an "expiration" that is no Unix time'),
        ({"expiration": "2031-01-02 12:00"}, 'has an "expiration" that is no Unix time'),
    ],
)
async def test_a_ttl_that_cannot_be_kept_is_not_guessed(
    shell: Shell, tmp_path: Path, fields: dict[str, object], problem: str
) -> None:
    path = written(tmp_path / "f", {"a": "1"}, **fields)
    outcome = await shell("import", path)
    assert (outcome.code, f"line 1: {problem}" in outcome.err, "Nothing was imported" in outcome.err) == (2, True, True)
    outcome = await shell("import", path, "--no-keep-ttl")
    assert (outcome.code, "1 key had a lease or a time to live" in outcome.err) == (0, True)


async def test_a_file_that_is_not_there_is_named(shell: Shell, tmp_path: Path) -> None:
    assert "cannot read" in (await shell("import", str(tmp_path / "none"))).err
    assert "cannot write" in (await shell("export", "--file", str(tmp_path / "none" / "f"))).err


async def test_the_error_counts_the_keys_of_a_write_that_was_split(shell: Shell, tmp_path: Path) -> None:
    keys = {"k" * 5000 if number == 7 else f"k{number}": "v" for number in range(10)}
    outcome = await shell("import", written(tmp_path / "f", keys))
    assert (len(shell.keys(b"")), "the import is incomplete: 7 keys were written" in outcome.err) == (7, True)


@pytest.mark.parametrize(
    "last", [b'{"key": "\xff", "value": ""}', b'{"key": "a", "val', b'{"entries": [], "more": true}', b'{"key": "a"}']
)
async def test_a_fault_in_the_last_line_prevents_the_first_write(
    shell: Shell, monkeypatch: pytest.MonkeyPatch, last: bytes
) -> None:
    lines = [json.dumps({"key": f"k{number}", "value": "v"}).encode() for number in range(1000)]
    feed(monkeypatch, b"\n".join([*lines, last]))
    outcome = await shell("import", "-")
    assert (outcome.code, "line 1001" in outcome.err, shell.keys(b"")) == (2, True, [])


async def test_a_large_input_waits_in_a_temporary_file(
    shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = written(tmp_path / "f", {f"k{number}": "v" for number in range(200)})
    monkeypatch.setattr(import_batches, "MEMORY_BYTES_MAX", 1)
    monkeypatch.setattr(tempfile, "tempdir", str(folder := tmp_path / "scratch"))
    refused = await shell("import", path)
    assert (refused.code, "Set TMPDIR" in refused.err, shell.keys(b"")) == (2, True, [])
    folder.mkdir()
    assert ((await shell("import", path)).out, os.listdir(folder)) == (b"200 created\n", [])


@pytest.mark.parametrize(("limit", "code", "copies"), [("9", 0, [b"new/b", b"new/c"]), ("1", 2, [])])
async def test_a_sorted_range_with_a_filter_is_incomplete_only_if_its_limit_cuts_it(
    shell: Shell, monkeypatch: pytest.MonkeyPatch, limit: str, code: int, copies: list[bytes]
) -> None:
    shell.seed({b"a": b"1", b"b": b"2", b"c": b"3"})
    listed = await shell("range", "", "--modified-since", "2", "--sort-by", "value", "--limit", limit, "-o", "json")
    feed(monkeypatch, listed.out)
    outcome = await shell("import", "-", "--prefix", "new/")
    assert (outcome.code, shell.keys(b"new/"), "settings" in outcome.err) == (code, copies, False)

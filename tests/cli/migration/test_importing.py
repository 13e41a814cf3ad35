"""`export` and `import`: everything at one revision, and every key once, however often it is tried."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from paxoskv.cli.migration import exporting, importing
from paxoskv.errors import Compacted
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
    monkeypatch.setattr(importing, "time", SimpleNamespace(**vars(time) | {"monotonic": lambda: 1.0}))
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


async def test_the_last_line_of_a_key_counts(shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its transactions are under way at the same time as those of other keys."""
    monkeypatch.setattr(importing, "BATCH_KEYS", 2)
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


async def test_import_stops_at_a_malformed_line_and_can_resume_from_it(shell: Shell, tmp_path: Path) -> None:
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
    monkeypatch.setattr(importing, "BATCH_KEYS", 2)
    entries = [{"key": f"k{number}", "value": "v"} for number in range(4)]
    (tmp_path / "f").write_text('{"key": "a", "value": "v"}\n' + json.dumps([*entries, {"key": "bad", "value": None}]))
    outcome = await shell("import", str(tmp_path / "f"))
    assert "line 2: entry 5 " in outcome.err
    assert "again, with --from-line 2" in outcome.err


async def test_keys_can_move_on_the_way(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    feed(monkeypatch, b'{"key": "old/a", "value": "1"}\n{"key": "b", "value": "2"}\n')
    outcome = await shell("import", "-", "--strip-prefix", "old/", "--prefix", "new/")
    assert "line 2: key 'b' does not begin with 'old/'" in outcome.err
    assert outcome.code == 2
    feed(monkeypatch, b'{"key": "old/a", "value": "1"}\n')
    assert (await shell("import", "-", "--strip-prefix", "old/", "--prefix", "new/")).code == 0
    assert shell.value(b"new/a") == b"1"


async def test_leases_stay_behind(shell: Shell, tmp_path: Path) -> None:
    """The same number names another lease in another cluster, and the key must not expire with that one."""
    path = written(tmp_path / "f", {"lock": "me"}, lease=7)
    assert (await shell("import", path, "--skip-leased")).out == b"no keys\n"
    outcome = await shell("import", path)
    assert "1 key had a lease or a time to live, which could not be imported" in outcome.err
    record = shell.nodes[0].store.machine.get(b"lock")
    assert record is not None
    assert record[4] == 0


async def test_ttls_come_back_on_request(shell: Shell, tmp_path: Path) -> None:
    await shell("put", "a/1", "v", "--ttl", "600")
    await shell("put", "a/2", "v", "--ttl", "9000.5")
    await shell("put", "a/3", "v")
    path = str(tmp_path / "f")
    await shell("export", "--file", path)

    async def ttls() -> list[float | None]:
        return [json.loads(line).get("ttl_s") for line in (await shell("export", "b/")).out.splitlines()]

    copy = ("import", path, "--prefix", "b/")
    assert (
        "2 keys had a lease or a time to live, which could not be imported; see --keep-ttl" in (await shell(*copy)).err
    )
    assert await ttls() == [None, None, None]
    refused = await shell(*copy, "--keep-ttl")
    assert (refused.code, refused.out) == (1, b"1 unchanged, 2 kept\n"), "a permanent key is not the same"
    replaced = await shell(*copy, "--keep-ttl", "--overwrite", "--skip-leased")
    assert (replaced.out, replaced.err) == (b"1 unchanged, 2 overwritten\n", "")
    assert await ttls() == [600, 9000.5, None]
    assert (await shell(*copy, "--keep-ttl")).out == b"3 unchanged\n"


async def test_import_warns_of_skipped_keys_ignored_fields_and_an_empty_file(shell: Shell, tmp_path: Path) -> None:
    path = written(tmp_path / "f", {"a": "1", "b": "2"}, expiration="2001-01-01T00:00:00Z", note="x")
    outcome = await shell("import", path, "--keep-ttl", "-o", "json")
    assert outcome.document["warnings"] == ["these fields were not imported: 'note' (2)", "2 keys skipped: expired"]
    assert (outcome.code, outcome.err.count("warning: "), shell.keys(b"")) == (0, 2, [])
    assert "the file has no keys" in (await shell("import", written(tmp_path / "f", {}))).err


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"ttl": 1e30}, "key 'a' is refused"),
        ({"ttl": "30s"}, 'has a "ttl" that is not a number'),
        ({"expiration": "01/02/2031"}, 'has an "expiration" that is no Unix time'),
        ({"expiration": "2031-01-02 12:00"}, 'has an "expiration" that is no Unix time'),
    ],
)
async def test_a_ttl_that_cannot_be_kept_is_not_guessed(
    shell: Shell, tmp_path: Path, fields: dict[str, object], problem: str
) -> None:
    path = written(tmp_path / "f", {"a": "1"}, **fields)
    outcome = await shell("import", path, "--keep-ttl")
    assert (outcome.code, f"line 1: {problem}" in outcome.err) == (2, True)
    outcome = await shell("import", path)
    assert (outcome.code, "1 key had a lease or a time to live" in outcome.err) == (0, True)


async def test_a_file_that_is_not_there_is_named(shell: Shell, tmp_path: Path) -> None:
    assert "cannot read" in (await shell("import", str(tmp_path / "none"))).err
    assert "cannot write" in (await shell("export", "--file", str(tmp_path / "none" / "f"))).err


async def test_the_error_counts_the_keys_of_a_write_that_was_split(shell: Shell, tmp_path: Path) -> None:
    keys = {"k" * 5000 if number == 7 else f"k{number}": "v" for number in range(10)}
    outcome = await shell("import", written(tmp_path / "f", keys))
    assert (len(shell.keys(b"")), "the import is incomplete: 7 keys were written" in outcome.err) == (7, True)


async def test_a_line_that_is_no_text_is_reported_with_the_written_keys(shell: Shell, tmp_path: Path) -> None:
    lines = [json.dumps({"key": f"k{number}", "value": "v" * 500}).encode() for number in range(300)]
    (tmp_path / "f").write_bytes(b"\n".join([*lines, b'{"key": "\xff", "value": ""}']))
    outcome = await shell("import", str(tmp_path / "f"))
    assert (outcome.code, f"incomplete: {len(shell.keys(b''))} keys were written" in outcome.err) == (2, True)

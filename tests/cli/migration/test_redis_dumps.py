"""Dumps of Redis that would be stored wrongly are refused, with a command that converts them."""

import base64
import json
import re
import shutil
import subprocess

import pytest

from tests.cli.conftest import feed
from tests.cli.migration.parsing import pairs, read

VALUES = {"visits": b"41", "long": "ä".encode() * 100, "empty": b""}


def entry(key, text, size):
    return json.dumps({"db": 0, "key": key, "ttl": -1, "type": "string", "value": text, "size": size}) + "\n"


def nested(values):
    return json.dumps({key: {"type": "string", "value": value.decode()} for key, value in values.items()})


ENCODED = "".join(entry(key, base64.encodebytes(value).decode(), len(value)) for key, value in VALUES.items())
INTACT = {"db": 0, "key": "visits", "size": 56, "type": "string", "encoding": "string", "value": "41"}
PICKLED = {**INTACT, "key": "session", "value": "\0\ufffd\x04K"}


@pytest.fixture
def imported(shell, tmp_path):
    def run(text, *options):
        (tmp_path / "dump.json").write_text(text)
        return shell("import", str(tmp_path / "dump.json"), *options)

    return run


@pytest.mark.parametrize(
    ("text", "tool", "format", "key", "stored"),
    [
        (ENCODED, "redis-dump --base64", "paxoskv", b"visits", b"NDE=\n"),
        (json.dumps({**INTACT, "value": "NDE=", "encoding": "base64"}), "in base64", "paxoskv", b"visits", b"NDE="),
        (nested(VALUES), "redis-dump-load", "settings", b"visits/value", b"41"),
        (json.dumps([INTACT, PICKLED]), "rdb -c json", "paxoskv", b"session", PICKLED["value"].encode()),
    ],
    ids=["encoded", "said to be encoded", "nested", "damaged"],
)
async def test_a_dump_is_stored_as_it_is_only_with_a_named_format(imported, shell, text, tool, format, key, stored):
    refused = await imported(text)
    assert (refused.code, tool in refused.err, shell.keys(b"")) == (2, True, [])
    assert f"use --format {format}" in refused.err
    assert ((await imported(text, "--format", format)).code, shell.value(key)) == (0, stored)


async def test_a_damaged_value_at_the_end_of_a_pipe_prevents_the_first_write(shell, monkeypatch):
    entries = [{**INTACT, "key": f"k{number}"} for number in range(1000)]
    feed(monkeypatch, "\n".join(map(json.dumps, [*entries, PICKLED])).encode())
    outcome = await shell("import", "-")
    assert (outcome.code, "line 1001: key 'session'" in outcome.err, shell.keys(b"")) == (2, True, [])


def converted(message, text):
    program = re.search(r"`jq '(.*?)' FILE", message)[1]
    return subprocess.run(["jq", program], input=text.encode(), capture_output=True, check=True).stdout


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
@pytest.mark.parametrize("as_list", [True, False])
@pytest.mark.parametrize("other", [PICKLED, {**INTACT, "key": "id\ufffd"}, {**INTACT, "type": "list", "value": ["a"]}])
async def test_the_command_in_the_error_leaves_out_what_cannot_be_imported(imported, other, as_list):
    text = json.dumps([other, INTACT]) if as_list else f"{json.dumps(other)}\n{json.dumps(INTACT)}"
    assert pairs(converted((await imported(text)).err, text)) == [(b"visits", b"41")]


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
@pytest.mark.parametrize("text", [ENCODED, nested(VALUES)], ids=["encoded", "nested"])
async def test_the_command_in_the_error_gives_the_original_values(imported, text):
    lines = converted((await imported(text)).err, text)
    assert pairs(lines) == [(key.encode(), value) for key, value in VALUES.items()]


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
@pytest.mark.parametrize(("ttl", "left_s"), [(-0.001, None), (5, 0)])
async def test_the_command_tells_a_permanent_key_from_an_expired_one(imported, ttl, left_s):
    text = json.dumps({"k": {"type": "string", "value": "v", "ttl": ttl, "expireat": 1e9}})
    assert [line.ttl_s for line in read(converted((await imported(text)).err, text))] == [left_s]


@pytest.mark.parametrize("keys", [["error"], range(3000)], ids=["a field of exports", "too many for settings"])
async def test_the_refusal_of_a_nested_dump_names_its_tool(imported, keys):
    outcome = await imported(nested(dict.fromkeys(keys, b"v")))
    assert outcome.code == 2
    assert "redis-dump-load" in outcome.err


@pytest.mark.parametrize(
    "text",
    [
        entry("a", "NDE=\n", 5),
        entry("a", "edited since", 2),
        entry("a", "word", None),
        entry("a", "a" * 400, 12),
        entry("a", "stored as \ufffd", 13),
        entry("a", r"[\x80-\xff]", 56),
        json.dumps({"key": "a", "value": "\ufffd"}),
        json.dumps({"key": "a", "value": "NDE=\n"}),
        '{"a": {"type": "percent", "value": "v"}}',
        '{"a": {"type": "string", "value": "v"}, "port": 80}',
    ],
)
async def test_a_file_that_only_resembles_a_dump_is_imported(imported, text):
    outcome = await imported(text)
    assert outcome.code == 0
    assert "redis-dump" not in outcome.err

"""Two dumps of Redis are stored undecoded, with a warning whose command converts them."""

import base64
import json
import re
import shutil
import subprocess

import pytest

from tests.cli.migration.parsing import pairs, read

VALUES = {"visits": b"41", "long": "ä".encode() * 100, "empty": b""}


def entry(key, text, size):
    return json.dumps({"db": 0, "key": key, "ttl": -1, "type": "string", "value": text, "size": size}) + "\n"


def nested(values):
    return json.dumps({key: {"type": "string", "value": value.decode()} for key, value in values.items()})


ENCODED = "".join(entry(key, base64.encodebytes(value).decode(), len(value)) for key, value in VALUES.items())


@pytest.fixture
def imported(shell, tmp_path):
    def run(text, *options):
        (tmp_path / "dump.json").write_text(text)
        return shell("import", str(tmp_path / "dump.json"), *options)

    return run


@pytest.mark.parametrize(
    ("text", "tool", "key", "stored"),
    [(ENCODED, "redis-dump --base64", "visits", b"NDE=\n"), (nested(VALUES), "redis-dump-load", "visits/value", b"41")],
    ids=["encoded", "nested"],
)
async def test_a_dump_is_stored_as_it_is_and_the_warning_names_its_tool(imported, shell, text, tool, key, stored):
    outcome = await imported(text, "-o", "json")
    assert outcome.code == 0
    assert tool in outcome.err
    assert tool in outcome.document["warnings"][0]
    assert (await shell("get", key, "--raw")).out == stored


def converted(message, text):
    program = re.search(r"`jq '(.*?)' FILE", message)[1]
    return subprocess.run(["jq", program], input=text.encode(), capture_output=True, check=True).stdout


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
@pytest.mark.parametrize("text", [ENCODED, nested(VALUES)], ids=["encoded", "nested"])
async def test_the_command_in_the_warning_gives_the_original_values(imported, text):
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
        '{"a": {"type": "percent", "value": "v"}}',
        '{"a": {"type": "string", "value": "v"}, "port": 80}',
    ],
)
async def test_a_file_that_only_resembles_a_dump_gets_no_such_warning(imported, text):
    outcome = await imported(text)
    assert outcome.code == 0
    assert "redis-dump" not in outcome.err

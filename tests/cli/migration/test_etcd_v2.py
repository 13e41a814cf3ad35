"""A saved answer of etcd's v2 API is neither an export nor a file of settings."""

import asyncio
import json
import re
import shutil
import subprocess

import pytest
from hypothesis import given, settings as budget, strategies as st

from paxoskv.cli.migration.import_formats import name_of_document
from tests.cli.conftest import feed
from tests.cli.migration.parsing import read

LEAF = {"key": "/web/a", "value": "10.0.0.1:80", "modifiedIndex": 7, "createdIndex": 7}
ROOT = {"dir": True, "nodes": [{"key": "/web", "dir": True, "nodes": [LEAF], "modifiedIndex": 6, "createdIndex": 6}]}
ANSWERS = [
    {"action": "get", "node": ROOT},
    {"action": "set", "node": LEAF, "prevNode": {**LEAF, "value": "old"}},
    ROOT,
]
WITHOUT_KEYS = [
    {"action": "get", "node": {"dir": True}},
    {"errorCode": 100, "message": "Key not found", "cause": "/web", "index": 7},
]


@pytest.mark.parametrize("document", ANSWERS + WITHOUT_KEYS)
async def test_it_is_refused_by_name_from_a_file_and_from_a_pipe(shell, tmp_path, monkeypatch, document):
    (path := tmp_path / "saved.json").write_text(json.dumps(document, indent=2))
    feed(monkeypatch, path.read_bytes())
    for arguments in ([str(path)], [str(path), "--prefix", "a/", "--delete"], ["-"]):
        done = await shell("import", *arguments, "-o", "json")
        assert (done.code, done.document["code"], done.err.count("\n")) == (2, "wrong_file", 1)
        assert "of etcd's v2 API" in done.err
    assert shell.keys(b"") == []


async def test_a_named_format_reads_it_all_the_same(shell, tmp_path):
    (path := tmp_path / "saved.json").write_text(json.dumps(ANSWERS[0]))
    assert (await shell("import", str(path), "--format", "settings")).code == 0
    assert shell.keys(b"") == [b"action", b"node/dir", b"node/nodes"]


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
@pytest.mark.parametrize("document", ANSWERS)
async def test_the_advice_imports_the_keys(shell, monkeypatch, document):
    program = re.search(r"jq '(.*)' FILE", name_of_document(document))[1]
    saved = json.dumps(document).encode()
    feed(monkeypatch, await asyncio.to_thread(subprocess.check_output, ["jq", program], input=saved))
    assert (await shell("import", "-")).code == 0
    assert (shell.keys(b""), shell.value(b"/web/a")) == ([b"/web/a"], b"10.0.0.1:80")


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
def test_the_advice_keeps_the_expiry_of_a_key_and_of_its_directory():
    past, future = {"expiration": "2001-01-01T00:00:00.123456789Z"}, {"expiration": "2999-01-01T00:00:00Z"}
    document = {"dir": True, "nodes": [LEAF, LEAF | future, {"dir": True, "nodes": [LEAF, LEAF | future], **past}]}
    program = re.search(r"jq '(.*)' FILE", name_of_document(document))[1]
    permanent, expiring, *expired = read(subprocess.check_output(["jq", program], input=json.dumps(document).encode()))
    assert (permanent.ttl_s, expiring.ttl_s > 0, [line.ttl_s for line in expired]) == (None, True, [0, 0])


@pytest.mark.parametrize(
    "document",
    [
        {"action": "get", "node": {"host": "a", "dir": "/srv"}},
        {"action": "create", "node": "a"},
        {"dir": "/srv", "nodes": ["a", "b"]},
        {"errorCode": 1, "message": "sorry"},
        LEAF,
    ],
)
def test_similar_settings_and_entries_are_not_refused(document):
    assert name_of_document(document) is None


NAMES = st.sampled_from(["action", "node", "nodes", "dir", "key", "createdIndex", "errorCode", "message", "index"])
SCALARS = st.sampled_from([None, True, 1, "get"])


@budget(max_examples=50)
@given(st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(NAMES, inner), max_leaves=10))
def test_any_document_is_named_or_passed(document):
    name = name_of_document(document)
    assert name is None or "v2 API" in name

"""Other tools' dumps and lists of keys under a name are refused, with a command that converts them."""

import base64
import json
import re
import shutil
import subprocess
from unittest.mock import ANY

import pytest
from hypothesis import given, strategies as st

from paxoskv.cli.migration.import_formats import name_of_document
from paxoskv.cli.migration.import_parser import BadLine
from tests.cli.conftest import feed
from tests.cli.migration.parsing import pairs, read
from tests.shells import pasted

needs_jq = pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")


def zk_shell(znodes):
    contents = {path: None if data is None else base64.b64encode(data).decode() for path, data in znodes.items()}
    return json.dumps({path: {"content": text, "acls": [{"perms": 31}]} for path, text in contents.items()}, indent=4)


def node(key, value=None, ttl=None):
    return {"key": key, "value": value, "ttl": ttl, "dir": value is None, "index": 7}


ZOOKEEPER = zk_shell({"/": b"", "/app": None, "/app/color": b"blue", "/app/id": b"\xff\0"})
NODES = [node("/web/a", "1"), node("/queue"), node("/web/b", "", ttl=60)]


@pytest.fixture
def imported(shell, tmp_path):
    def run(text, *options):
        (tmp_path / "dump.json").write_text(text)
        return shell("import", str(tmp_path / "dump.json"), *options)

    return run


def converted(message, text):
    (jq, program, file), importing = pasted(re.search("`(jq .*?)`", message)[1])
    assert (file, importing) == ("FILE", ["paxoskv", "--endpoints", ANY, "import", "-"])
    return subprocess.run([jq, program], input=text.encode(), capture_output=True, check=True).stdout


async def test_a_dump_of_zookeeper_is_stored_as_settings_only_on_request(imported, shell):
    outcome = await imported(ZOOKEEPER)
    assert (outcome.code, "this is zk-shell's dump of ZooKeeper" in outcome.err, shell.keys(b"")) == (2, True, [])
    assert (await imported(ZOOKEEPER, "--format", "settings")).code == 0
    assert shell.value(b"/app/color/content") == b"Ymx1ZQ=="


@needs_jq
async def test_the_command_in_the_error_gives_each_znode_its_data(imported):
    found = pairs(converted((await imported(ZOOKEEPER)).err, ZOOKEEPER))
    assert found == [(b"/", b""), (b"/app", b""), (b"/app/color", b"blue"), (b"/app/id", b"\xff\0")]


async def test_a_dump_of_zookeeper_is_named_also_in_a_pipe_and_if_it_is_large(imported, shell, monkeypatch):
    feed(monkeypatch, ZOOKEEPER.encode())
    for outcome in await shell("import", "-"), await imported(zk_shell({f"/{n}": b"v" for n in range(3000)})):
        assert (outcome.code, "zk-shell's dump of ZooKeeper" in outcome.err) == (2, True)


@pytest.mark.parametrize(
    "document",
    [
        {"page": {"content": "text", "acls": []}},
        {"/page": {"content": "text"}},
        {"/page": {"content": "text", "acls": []}, "port": 80},
        {"tags": [{"key": "team", "value": "shop"}], "port": 80},
        {"tags": [{"key": "team", "value": "shop"}, "other"]},
        {"hosts": [{"key": "ssh-ed25519"}]},
        {"tags": []},
    ],
)
def test_settings_that_only_resemble_a_dump_are_not_named(document):
    assert name_of_document(document) is None


NAMES = st.sampled_from(["/a", "content", "acls", "type", "key", "value", "ttl"])
TREES = st.recursive(st.sampled_from([None, 1, "string"]), lambda one: st.lists(one) | st.dictionaries(NAMES, one))


@given(st.dictionaries(NAMES, TREES))
def test_any_document_is_named_or_passed(document):
    description = name_of_document(document)
    assert description is None or "`jq " in description


@pytest.mark.parametrize(
    ("nodes", "problem"),
    [(NODES, "entry 2 is the directory '/queue' of"), ([node(None)], "entry 1 is the directory '/' of")],
    ids=["an empty directory", "an empty store"],
)
async def test_a_directory_of_etcddump_is_named(imported, nodes, problem):
    outcome = await imported(json.dumps(nodes))
    assert (outcome.code, problem in outcome.err, "rdb" in outcome.err) == (2, True, False)


@pytest.mark.parametrize("document", [{"dir": True, "port": 80}, [{"name": "src", "dir": True}]])
def test_a_field_named_dir_alone_is_no_sign_of_etcddump(document):
    with pytest.raises(BadLine, match='has neither "key" nor'):
        read(json.dumps(document))


@needs_jq
@pytest.mark.parametrize("text", [json.dumps(NODES), "\n".join(map(json.dumps, NODES))], ids=["a list", "lines"])
async def test_the_command_in_the_error_leaves_out_the_directories(imported, text):
    lines = read(converted((await imported(text)).err, text))
    assert [(line.key, line.value, line.ttl_s) for line in lines] == [(b"/web/a", b"1", None), (b"/web/b", b"", 60)]


@needs_jq
@pytest.mark.parametrize(
    "document",
    [
        {"items": [{"key": "Shop:Cart", "value": "on", "label": None, "tags": {}}]},
        {'the "list"': [{"Key": "Shop:Cart", "Value": "on"}], "count": 1},
        {"value": [{"key": "Shop:Cart", "value_base64": "b24="}]},
        {"data": [{"Key": "Shop:Cart", "Value": "b24=", "Flags": 0}]},
    ],
)
async def test_a_list_of_keys_under_one_name_is_refused_with_a_command_that_unwraps_it(imported, shell, document):
    outcome = await imported(text := json.dumps(document))
    assert (outcome.code, shell.keys(b"")) == (2, [])
    assert pairs(converted(outcome.err, text)) == [(b"Shop:Cart", b"on")]
    assert (await imported(text, "--format", "settings")).code == 0


async def test_a_list_under_a_name_is_a_setting_in_toml(shell, tmp_path):
    (path := tmp_path / "web.toml").write_text('[[tags]]\nkey = "team"\nvalue = "shop"\n')
    assert ((await shell("import", str(path))).code, shell.keys(b"")) == (0, [b"tags"])


@needs_jq
@pytest.mark.parametrize(
    "document",
    [
        {"entries": [{"key": "a", "value": "1"}], "more": True},
        {"header": {}, "kvs": [{"key": "YQ==", "value": "MQ=="}], "count": 2},
    ],
)
async def test_the_command_for_an_incomplete_list_imports_the_keys_that_it_has(imported, document):
    text = json.dumps(document)
    assert pairs(converted((await imported(text)).err, text)) == [(b"a", b"1")]

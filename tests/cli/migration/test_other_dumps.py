"""The dumps of zk-shell and of etcddump are named, with a command that converts them."""

import base64
import json
import re
import shutil
import subprocess
from unittest.mock import ANY

import pytest
from hypothesis import given, strategies as st

from paxoskv.cli.migration.import_formats import describe_nested_dump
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
    def run(text):
        (tmp_path / "dump.json").write_text(text)
        return shell("import", str(tmp_path / "dump.json"))

    return run


def converted(message, text):
    (jq, program, file), importing = pasted(re.search("`(jq .*?)`", message)[1])
    assert (file, importing) == ("FILE", ["paxoskv", "--endpoints", ANY, "import", "-"])
    return subprocess.run([jq, program], input=text.encode(), capture_output=True, check=True).stdout


async def test_a_dump_of_zookeeper_is_stored_as_settings_with_a_warning(imported, shell):
    outcome = await imported(ZOOKEEPER)
    assert outcome.code == 0
    assert "warning: the file was read as settings, but looks like zk-shell's dump of ZooKeeper" in outcome.err
    assert shell.value(b"/app/color/content") == b"Ymx1ZQ=="


@needs_jq
async def test_the_command_in_the_warning_gives_each_znode_its_data(imported):
    found = pairs(converted((await imported(ZOOKEEPER)).err, ZOOKEEPER))
    assert found == [(b"/", b""), (b"/app", b""), (b"/app/color", b"blue"), (b"/app/id", b"\xff\0")]


async def test_a_dump_of_zookeeper_is_named_also_where_it_is_refused(imported, shell, monkeypatch):
    feed(monkeypatch, ZOOKEEPER.encode())
    for outcome in await shell("import", "-"), await imported(zk_shell({f"/{n}": b"v" for n in range(3000)})):
        assert (outcome.code, "zk-shell's dump of ZooKeeper" in outcome.err) == (2, True)


@pytest.mark.parametrize(
    "document",
    [
        {"page": {"content": "text", "acls": []}},
        {"/page": {"content": "text"}},
        {"/page": {"content": "text", "acls": []}, "port": 80},
    ],
)
def test_settings_that_only_resemble_a_dump_are_not_named(document):
    assert describe_nested_dump(document) is None


NAMES = st.sampled_from(["/a", "content", "acls", "type", "value", "ttl"])
TREES = st.recursive(st.sampled_from([None, 1, "string"]), lambda one: st.lists(one) | st.dictionaries(NAMES, one))


@given(st.dictionaries(NAMES, TREES))
def test_any_document_is_named_or_passed(document):
    description = describe_nested_dump(document)
    assert description is None or description.startswith("looks like")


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

"""The examples of the manual that use the tools of etcd and Redis work, and commands named in sentences exist."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
from pathlib import Path

import click
import pytest

import paxoskv.testing
from paxoskv.cli import app
from tests.cluster.clusters import START_TIMEOUT_S, environment, mortal
from tests.manual import PAGES, blocks, read
from tests.programs import needs
from tests.support import PortLease, eventually
from tests.web.nodes import config_in, running


def shell(text: str, directory: Path) -> str:
    command = ["bash", "-euo", "pipefail", "-c", text]
    variables = {**environment(), "no_proxy": "*"}
    return subprocess.run(command, cwd=directory, env=variables, stdout=subprocess.PIPE, text=True, check=True).stdout


def values_in(export: bytes) -> dict[str, str]:
    return {one["key"]: one.get("value") or one["value_base64"] for one in map(json.loads, export.splitlines())}


@needs("etcdctl", "curl")
async def test_curl_reads_the_key_that_etcdctl_wrote(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with running(config):
        example = blocks("docs/etcd.md")[0].text.replace("127.0.0.1:7501", config.listen_http)
        put, got = (await asyncio.to_thread(shell, f"export ETCDCTL_COMMAND_TIMEOUT=60s\n{example}", tmp_path)).split(
            "\n", 1
        )
    assert (put, json.loads(got)["kvs"][0]["value"]) == ("OK", "aGVsbG8=")


@pytest.mark.linux
@needs("redis-server", "redis-cli")
async def test_the_strings_of_redis_are_exported(tmp_path: Path, ports: PortLease, call) -> None:
    (loop,) = (block.text for block in blocks("docs/migrating.md") if "redis-cli" in block.text)
    server = [*mortal(), "redis-server", "--port", "0", "--unixsocket", "redis", "--save", ""]
    with subprocess.Popen(server, cwd=tmp_path, stdout=subprocess.DEVNULL) as redis:  # noqa: ASYNC220
        try:
            await eventually((tmp_path / "redis").exists, START_TIMEOUT_S)
            fill = "redis-cli SET 'a b' $'two\\nlines\\n'; redis-cli LPUSH list item\n"
            fill += "printf '\\200\\0\\377' | redis-cli -x SET binary\n"
            await asyncio.to_thread(shell, (fill + loop).replace("redis-cli", "redis-cli -s redis"), tmp_path)
        finally:
            redis.kill()
    config = config_in(tmp_path / "node", ports)
    async with running(config):
        options = "--endpoints", config.listen_client, "--timeout", "60"
        await asyncio.to_thread(call, "import", str(tmp_path / "redis.jsonl"), *options)
        exported = await asyncio.to_thread(call, "export", *options)
    assert values_in(exported.out) == {"a b": "two\nlines\n", "binary": "gAD/"}


@needs("jq")
@pytest.mark.parametrize("name", ["color", "key", "error"])
def test_the_advice_for_a_file_of_rdbtools_works(tmp_path: Path, call, name: str) -> None:
    first = {name: "blue", "grüße": "€", "pickled": "\\x80\x04"}
    (dump := tmp_path / "FILE").write_text(json.dumps([first, {"other": "database"}]))
    with paxoskv.testing.node() as node:
        options = "--endpoints", node.endpoints, "--timeout", "60"
        refused = call("import", str(dump), *options)
        assert (refused.code, "--format settings" in refused.err) == (2, False)
        assert "a JSON list" in call("import", str(dump), "--format", "settings", *options).err
        (convert,) = re.findall(r"`(jq .*) \| paxoskv --endpoints \S+ import -`", refused.err)
        dump.write_text(shell(convert, tmp_path))
        assert "damaged 1 key: 'pickled'" in call("import", str(dump), *options).err
        assert values_in(call("export", *options).out) == first


@pytest.mark.parametrize("page", [page for page in PAGES if page != "CHANGELOG.md"])
def test_commands_and_flags_in_sentences_exist(page: str) -> None:
    for span in re.findall(r"`paxoskv\s([a-z][^`]*)`", read(page)):
        command, words = app.root, span.partition(" -- ")[0].split()
        while isinstance(command, click.Group) and words and words[0].islower() and not words[0].startswith("-"):
            command = command.get_command(click.Context(command), words.pop(0))
            assert command is not None, span
        known = {flag for parameter in command.params for flag in parameter.opts} | {"--help"}
        assert {word for word in words if word.startswith("--")} <= known, span

"""Real proxies in front of a node, with the configurations in deploy/."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from scripts.upgrade import COMMITS
from tests.manual import ROOT, read
from tests.support import LOOPBACK, RUNS_LONG_TESTS, can_bind, eventually

HOST = "kv.localhost"
"""Browsers look for every name below `localhost` on their own machine."""

_SURROUNDINGS = {
    "nginx": """
{user}
daemon off;
master_process off;
pid {directory}/pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path {directory}/body;
    proxy_temp_path {directory}/proxy;
    fastcgi_temp_path {directory}/fastcgi;
    uwsgi_temp_path {directory}/uwsgi;
    scgi_temp_path {directory}/scgi;
{shown}
}}
""",
    "haproxy": "{shown}",
}
_PATH = f"{os.environ['PATH']}:/usr/sbin"
"""Debian has them where only root looks."""
_COMMANDS = {
    "nginx": ("-p", "{directory}", "-e", "stderr", "-c", "{directory}/proxy.conf"),
    "haproxy": ("-db", "-f", "{directory}/proxy.conf"),
}
_FILES = {"nginx": "deploy/nginx.conf", "haproxy": "deploy/haproxy.cfg"}
PROXIES = tuple(_COMMANDS)


def _program(proxy: str) -> str | None:
    """Return the path of a proxy. NGINX_PROGRAM or HAPROXY_PROGRAM names another version than the machine's own."""
    return os.environ.get(f"{proxy.upper()}_PROGRAM") or shutil.which(proxy, path=_PATH)


def missing(proxy: str) -> bool:
    """Whether this machine has no such proxy."""
    return _program(proxy) is None


def shown_for(proxy: str, certificates: Path | None = None) -> str:
    """Return the configuration in deploy/; with its lines for nodes with certificates, if there are any."""
    shown = read(_FILES[proxy])
    if certificates is None:
        return shown
    shown = re.sub(r"^( +)# ", r"\1", shown.replace("proxy_pass http:", "proxy_pass https:"), flags=re.MULTILINE)
    return shown.replace(" certs/", f" {certificates}/")


def released_for(proxy: str, version: str) -> str:
    """Return the configuration of an earlier release. A clone without it skips the test, except in a long run."""
    try:
        return subprocess.check_output(["git", "show", f"{COMMITS[version]}:{_FILES[proxy]}"], cwd=ROOT, text=True)
    except (OSError, subprocess.CalledProcessError) as error:
        give_up = pytest.fail if RUNS_LONG_TESTS else pytest.skip
        give_up(f"this test needs git and the whole history: {error}")


def _write(proxy: str, directory: Path, shown: str, changes: Mapping[str, str]) -> None:
    """Make the directory of a proxy, with its configuration."""
    for old, new in changes.items():
        shown = shown.replace(old, new)
    directory.mkdir()
    user = "user root;" if os.geteuid() == 0 else ""  # Some builds of nginx default to a group that Debian lacks.
    (directory / "proxy.conf").write_text(_SURROUNDINGS[proxy].format(directory=directory, shown=shown, user=user))


@asynccontextmanager
async def standing(
    proxy: str, directory: Path, port: int, shown: str, changes: Mapping[str, str]
) -> AsyncIterator[str]:
    """A proxy that listens on a port until the end of the block; gives the address in front of it.

    changes: what stands for what in the configuration, besides port and name.
    """
    listening = {"listen 80": f"listen {LOOPBACK}:{port}", "bind :80": f"bind {LOOPBACK}:{port}"}
    _write(proxy, directory, shown, {**listening, "kv.example": HOST, **changes})
    arguments = [argument.format(directory=directory) for argument in _COMMANDS[proxy]]
    with (directory / "log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(str(_program(proxy)), *arguments, stdout=log, stderr=log)
    try:
        await eventually(lambda: not can_bind(port) or process.returncode is not None, 20, f"{proxy} to listen")
        assert process.returncode is None, (directory / "log").read_text()
        yield f"http://{HOST}:{port}"
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()

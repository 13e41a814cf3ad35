"""Find, fetch and build the programs of others. All of it goes into build/etcd, which git ignores."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import click

HERE = Path(__file__).parent
BUILD = HERE.parents[1] / "build" / "etcd"
GOPATH = Path("/usr/share/gocode")
ETCD_SOURCE = GOPATH / "src/go.etcd.io/etcd"


class Missing(click.ClickException):
    """This machine lacks something. The message says how to install it."""


def program(name: str, package: str) -> str:
    """Return the path of a program. Raises: Missing."""
    path = shutil.which(name)
    if path is None:
        raise Missing(f"{name} is not in the PATH; on Debian: apt install {package}")
    return path


def output(*command: str | Path, **variables: str) -> str:
    """Run a command with more environment variables, and return its output. Raises: ClickException if it fails."""
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
    if done.returncode:
        line = " ".join(map(str, command))
        raise click.ClickException(f"{line} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def compile_go(source: Path, *verb: str) -> Path:
    """Compile a file or a package with Debian's sources of etcd, and return the program. Raises: Missing."""
    go = program("go", "golang-go")
    if not ETCD_SOURCE.is_dir():
        raise Missing(f"{ETCD_SOURCE} does not exist; on Debian: apt install golang-etcd-server-dev")
    target = BUILD / "bin" / source.stem
    output(go, *verb, "-o", target, source, GO111MODULE="off", GOPATH=str(GOPATH))
    return target

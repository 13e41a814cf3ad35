"""Find, fetch and build the programs of others. All of it goes into build/etcd, which git ignores."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import click

HERE = Path(__file__).parent
BUILD = HERE.parents[1] / "build" / "etcd"


class Missing(click.ClickException):
    """This machine lacks something. The message says how to install it."""


def program(name: str, package: str) -> str:
    """Return the path of a program. Raises: Missing."""
    path = shutil.which(name)
    if path is None:
        raise Missing(f"{name} is not in the PATH; on Debian: apt install {package}")
    return path


def etcd_source() -> Path:
    """Return the folder of Debian's sources of etcd. Raises: Missing."""
    folder = Path("/usr/share/gocode/src/go.etcd.io/etcd")
    if not (folder / "clientv3").is_dir():
        raise Missing(f"the sources of etcd 3.4 are not in {folder}; on Debian 12: apt install golang-etcd-server-dev")
    return folder


def output(*command: str | Path, **variables: str) -> str:
    """Run a command with more environment variables, and return its output. Raises: ClickException if it fails."""
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
    if done.returncode:
        line = " ".join(map(str, command))
        raise click.ClickException(f"{line} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def compile_go(source: Path | str, *verb: str) -> Path:
    """Compile a file or a package with Debian's sources of etcd, and return the program. Raises: Missing."""
    go = program("go", "golang-go")
    target = BUILD / "bin" / Path(source).stem
    output(go, *verb, "-o", target, source, GO111MODULE="off", GOPATH=str(etcd_source().parents[2]))
    return target


def python_with(requirements: str, directory: Path) -> Path:
    """Return the Python of a virtual environment in `directory` with these packages. It is made once."""
    python, stamp = directory / "bin/python", directory / "requirements"
    if not stamp.exists() or stamp.read_text() != requirements:
        # Patroni runs as another user, who cannot follow links that lead through root's home.
        output(Path(sys.executable).resolve(), "-m", "venv", "--clear", directory)
        output(python, "-m", "pip", "install", *requirements.split())
        stamp.write_text(requirements)
    return python


def fetch_source(python: Path, package: str, version: str, directory: Path) -> Path:
    """Return the source archive of a package, in `directory`. It is downloaded once. Raises: ClickException."""
    archive = directory / f"{package}-{version}.tar.gz"
    if not archive.exists():
        options = "--no-deps", "--no-binary", package, "-d", directory
        output(python, "-m", "pip", "download", *options, f"{package}=={version}")
    return archive


def write_script(path: Path, line: str) -> None:
    """Write an executable shell script of one line."""
    path.write_text(f"#!/bin/sh\n{line}\n")
    path.chmod(0o755)

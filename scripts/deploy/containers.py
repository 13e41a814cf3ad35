"""Builds the image with podman in the virtual machine, and follows the headers of both Compose files there."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from scripts.deploy import machine
from scripts.deploy.files import BUILD, DEPLOY, copy_sources, save_header
from scripts.etcd.tools import output

IMAGES = BUILD / "images.disk"
"""The storage of podman after the build. Each trial of a Compose file begins with a copy."""
APP_IMAGE = """\
FROM localhost/paxoskv
COPY . /app
WORKDIR /app
ENTRYPOINT []
ENV PYTHONPATH=/app PATH=/app/bin:$PATH
"""


def image() -> None:
    """Build the image of paxoskv from a clone that holds secrets. Raises: ClickException."""
    draft = IMAGES.with_stem("unfinished")
    draft.unlink(missing_ok=True)
    with machine.running("image.sh", draft) as trial:
        copy_sources(trial / "clone")
        save_header("Containerfile", trial, "build.sh")
        _pack_base(trial / "base.tar")
    draft.rename(IMAGES)


def _pack_base(archive: Path) -> None:
    """Pack the stand-in for the base image. Like the real one, it has no bytecode. Its pip needs no network."""
    with tempfile.TemporaryDirectory(dir=BUILD) as directory:
        root = Path(directory)
        machine.unpack(root, machine.BASE)
        (root / "usr/local/bin/python3").symlink_to(f"python{machine.PYTHON}")
        shutil.copytree(machine.WHEELS, root / "wheels")
        (root / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /wheels\n")
        omitted = ("__pycache__", "./dev/*", "./usr/share/doc", "./usr/share/locale", "./usr/share/man", "gconv")
        output("tar", *(f"--exclude={pattern}" for pattern in omitted), "-cf", archive, "-C", root, ".")


def compose() -> None:
    """Follow the header of compose.yaml. Raises: ClickException."""
    with _following("compose") as trial:
        blocks = "build.sh found.sh start.sh use.sh copy.sh restore.sh prometheus.yml"
        save_header("compose.yaml", trial / "deploy", blocks)


def embedded_compose() -> None:
    """Build an image of the example application, and follow embedded-compose.yaml. Raises: ClickException."""
    with _following("embedded-compose") as trial:
        blocks = "found.sh roll.sh shrink.sh use.sh copy.sh restore.sh ca.sh prometheus.yml"
        save_header("embedded-compose.yaml", trial / "deploy", blocks)
        machine.before_boot(trial, "pip install cryptography")
        machine.before_boot(trial, "pip install --target app fastapi uvicorn")
        shutil.copy(DEPLOY / "embedded-app.py", trial / "app/app.py")
        (trial / "app/Containerfile").write_text(APP_IMAGE)


@contextmanager
def _following(stem: str) -> Iterator[Path]:
    """Like `machine.running`, with the image and a Compose file in the machine."""
    if not IMAGES.exists():
        raise click.ClickException(f"{IMAGES} is missing: run `python -m scripts.deploy image` first")
    with tempfile.TemporaryDirectory(dir=BUILD) as directory:
        output("cp", "--sparse=always", IMAGES, directory)
        with machine.running(f"{stem}.sh", Path(directory, IMAGES.name)) as trial:
            (trial / "deploy").mkdir()
            shutil.copy(DEPLOY / f"{stem}.yaml", trial / "deploy")
            yield trial

"""Gives a trial a network, mounts and processes of its own, which end with it."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import click

from scripts.deploy.files import ROOT


def run_apart(module: str, logs: Path, timeout_s: float) -> None:
    """Remove the folder of the last run's logs, and run a module in new namespaces. Raises: ClickException."""
    shutil.rmtree(logs, ignore_errors=True)
    apart = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    if subprocess.call([*apart, sys.executable, "-m", module], cwd=ROOT, timeout=timeout_s):
        raise click.ClickException(f"the trial did not pass; the logs are in {logs}")


def check_apart(step: str) -> None:
    """Exit unless this process is the first of its namespace, as it is under `run_apart`."""
    if os.getpid() != 1:
        sys.exit(f"this module changes its network and mounts: run `python -m scripts.deploy {step}` instead")

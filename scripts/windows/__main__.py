"""Tour the clients, recipes and commands in a Windows Python under Wine: python -m scripts.windows --help"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import click

from scripts.windows.wine import PYTHON_VARIABLE, ROOT, set_up

BUILD = ROOT / "build" / "windows"


@click.command(context_settings={"ignore_unknown_options": True})
@click.option(
    "--python",
    type=click.Path(exists=True, dir_okay=False, executable=True, path_type=Path),
    envvar=PYTHON_VARIABLE,
    help=f"A program that starts a ready Windows Python under Wine (default: {PYTHON_VARIABLE}).",
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def main(python: Path | None, arguments: tuple[str, ...]) -> None:
    """Run tests/windows with a Windows Python, against nodes on this system. pytest gets the ARGUMENTS.

    Without --python, one is set up in build/windows. That needs Linux on x86-64, Wine and micromamba.
    """
    variables = {PYTHON_VARIABLE: str((python or set_up(BUILD)).absolute())}
    command = [sys.executable, "-m", "pytest", "-q", "tests/windows", *arguments]
    sys.exit(subprocess.call(command, cwd=ROOT, env=os.environ | variables))


if __name__ == "__main__":
    main()

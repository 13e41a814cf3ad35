"""Adapts an installed copy of paxoskv to Python 3.14, for as long as no later one can be had for Windows."""

import re
from pathlib import Path

REQUIRED_MINOR = 15

_NEW_NAMES = """
import builtins, typing

builtins.frozendict = type("frozendict", (dict,), {})
typing.TypeForm = type
"""


def adapt(packages: Path) -> None:
    """Make every import of the copy eager, and supply stand-ins for the names of 3.15 that it uses."""
    for path in (packages / "paxoskv").rglob("*.py"):
        path.write_bytes(re.sub(rb"(?m)^lazy (?=from |import )", b"", path.read_bytes()))
    (packages / "sitecustomize.py").write_text(_NEW_NAMES, encoding="utf-8")

"""Adapts an installed copy of paxoskv to Python 3.14, for as long as no later one can be had for Windows."""

import re
from pathlib import Path

REQUIRED_MINOR = 15

_BUILTINS = """
import builtins

class frozendict:
    "Nothing is an instance of this, as in a program that uses none."
    __class_getitem__ = classmethod(type(list[int]))

builtins.frozendict = frozendict
"""


def adapt(packages: Path) -> None:
    """Make every import of the copy eager, and supply the one new built-in name that it uses."""
    for path in (packages / "paxoskv").rglob("*.py"):
        path.write_bytes(re.sub(rb"(?m)^lazy (?=from |import )", b"", path.read_bytes()))
    (packages / "sitecustomize.py").write_text(_BUILTINS, encoding="utf-8")

"""The version and commit of this package."""

from __future__ import annotations

import os
from functools import cache

__version__ = "0.5.0"


@cache
def commit() -> str | None:
    """Return the commit that the installed wheel was built from, None if that is not known, as in a checkout."""
    try:
        with open(os.path.join(os.path.dirname(__file__), "commit.txt"), encoding="ascii") as file:
            return file.read().strip() or None
    except (OSError, ValueError):
        return None


def build() -> str:
    """Return version and commit, such as 0.2.0+9bde7ae12f3c."""
    return "+".join(filter(None, (__version__, commit())))

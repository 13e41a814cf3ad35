"""Explains an empty result to somebody who has written a prefix as a pattern, as Redis takes it."""

from __future__ import annotations

from paxoskv.cli.common.options import shown
from paxoskv.cli.common.output import print_message


def looks_like_pattern(prefix: bytes) -> bool:
    """Whether a prefix may have been meant as a pattern."""
    return prefix.endswith(b"*")


def hint_at_wildcard(prefix: bytes, found: int) -> None:
    """Print the hint if it applies. prefix: empty if the command has none. found: how much it has found there."""
    if not found and looks_like_pattern(prefix):
        print_message(f"nothing was found under {shown(prefix)}, and a prefix has no wildcard: leave the * out")

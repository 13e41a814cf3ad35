"""Reads a time as users write it in options and variables."""

from __future__ import annotations

import re

FORMS = "a number of seconds, or a time such as 500ms, 5s, 2m or 1h"

_UNITS_S = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
_PART = r"([0-9]+(?:\.[0-9]+)?)(ms|s|m|h)"


def parse_seconds(text: str) -> float:
    """Return the seconds in a plain number, or in a time such as `5s` or `1h30m`. Raises: ValueError."""
    if not re.fullmatch(f"(?:{_PART})+", text.strip()):
        return float(text)
    seconds = sum(float(number) * _UNITS_S[unit] for number, unit in re.findall(_PART, text))
    return float(f"{seconds:.15g}")  # rounding makes 1.1h the same period as 3960

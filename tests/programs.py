"""Programs that a test needs, and that a machine may lack."""

from __future__ import annotations

import shutil

import pytest


def needs(*programs: str) -> pytest.MarkDecorator:
    """Return a mark that skips a test unless all of these programs are installed."""
    missing = [one for one in programs if shutil.which(one) is None]
    return pytest.mark.skipif(bool(missing), reason=f"NOT TESTED: there is no {' or '.join(missing)}")

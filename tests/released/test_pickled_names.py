"""A pickle names the module of each class in it, so those classes cannot move, even if they are internal."""

from __future__ import annotations

import pkgutil
from pathlib import Path


def test_every_class_and_function_that_a_released_pickle_names_can_be_imported():
    names = (Path(__file__).parent / "0.8.0/pickled.txt").read_text("utf-8").split()
    assert names
    assert [name for name in names if not callable(pkgutil.resolve_name(name))] == []

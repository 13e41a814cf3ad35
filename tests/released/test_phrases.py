"""Released nodes and clients search refusals for certain words, and a quarantine file is searched for them too."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from paxoskv.net import wire_error_strings
from paxoskv.node.process.obsolete_directory import is_obsolete

HERE = Path(__file__).parent


def test_no_phrase_has_changed() -> None:
    present = {name: words for name, words in vars(wire_error_strings).items() if name.isupper()}
    assert present == json.loads((HERE / "phrases.json").read_text())


@pytest.mark.parametrize(("cause", "is_final"), [("removed", True), ("emptied", True), ("rolled-back", False)])
def test_a_released_quarantine_file_keeps_its_meaning(cause: str, is_final: bool) -> None:
    directory = HERE / "0.5.0/quarantined" / cause
    assert (directory / "quarantine").is_file()
    assert is_obsolete(directory) == is_final

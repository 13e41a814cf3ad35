"""A file is replaced whole, or not at all."""

from pathlib import Path

import pytest

from paxoskv.cli.common.atomic_files import replaced


def test_a_signal_while_the_draft_is_opened_leaves_no_file(tmp_path, monkeypatch):
    def interrupt(path, *_, **__):
        path.touch()
        raise KeyboardInterrupt

    monkeypatch.setattr(Path, "open", interrupt)
    with pytest.raises(KeyboardInterrupt), replaced(tmp_path / "export"):
        pass
    assert list(tmp_path.iterdir()) == []

"""What the tests of `paxoskv certs` share."""

import json
from pathlib import Path

import pytest

from paxoskv.cli.app import run


@pytest.fixture
def certs(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    """Runs `paxoskv certs ... --dir` and returns exit code and document. Its attribute `warnings` has the rest."""

    def call(*words: str):
        capsys.readouterr()
        code = run(["certs", *words, "--dir", str(tmp_path / "pki"), "-o", "json"])
        out, call.warnings = capsys.readouterr()
        return code, json.loads(out)

    return call

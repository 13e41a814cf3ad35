"""A cluster of the previous release is upgraded and downgraded under load, and nothing is lost or ends early (R27)."""

import shutil

import click
import pytest

from scripts.upgrade import PREVIOUS_RELEASE, checked_out, upgrade


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.skipif(shutil.which("git") is None, reason="git is not installed")
async def test_locks_and_ttls_outlast_an_upgrade_and_a_downgrade(tmp_path):
    try:
        previous = checked_out(PREVIOUS_RELEASE, tmp_path / "released")
    except click.ClickException as error:
        pytest.skip(error.message)
    done = await upgrade(tmp_path, previous, nodes=3, pause_s=0.5)
    assert min(done[work] for work in ("write", "increment", "lock", "expire_key", "expire_lease")) > 1

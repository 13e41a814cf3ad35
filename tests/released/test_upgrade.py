"""A cluster of the previous release is upgraded and downgraded under load, and nothing is lost or ends early (R27)."""

import pytest

from scripts.upgrade import PREVIOUS_RELEASE, UNFINISHED_RELEASE, upgrade
from tests.released.history import earlier_release


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.parametrize("commit", [PREVIOUS_RELEASE, UNFINISHED_RELEASE])
async def test_locks_and_ttls_outlast_an_upgrade_and_a_downgrade(tmp_path, commit):
    previous = earlier_release(commit, tmp_path / "released")
    done = await upgrade(tmp_path, previous, nodes=3, pause_s=0.5)
    assert min(done[work] for work in ("write", "increment", "lock", "expire_key", "expire_lease")) > 1

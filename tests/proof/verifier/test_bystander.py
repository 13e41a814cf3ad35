"""The bystander of the memory fault reports harm, and nothing else."""

import pytest

from paxoskv import connect
from paxoskv.proof.verifier.bystander import KEY, VALUE, Suffered, bystander
from tests.web.nodes import config_in, running


async def test_the_bystander_passes_until_its_lock_is_taken_away(tmp_path, ports):
    config = config_in(tmp_path, ports)
    async with running(config), connect(config.listen_client, timeout_s=60) as kv:
        async with bystander([config.listen_client]):
            pass
        assert (await kv.get(KEY)).value == VALUE
        with pytest.raises(Suffered, match=r"exited with 1: .*(GuardFailed|LeaseLost)"):
            async with bystander([config.listen_client]):
                await kv.delete_range(f"{KEY}/")

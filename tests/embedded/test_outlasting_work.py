"""Work that outlasts its embedded client, whose node stops with it."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

import paxoskv
from paxoskv import LeaseLost, Lock
from paxoskv.client.renewal import leases_in_use
from tests.embedded.conftest import PATIENCE_S, SECRET, serve
from tests.support import eventually

pytestmark = pytest.mark.cluster


async def test_the_lock_is_released_through_another_replica_with_tls(tmp_path, members, monkeypatch) -> None:
    monkeypatch.setattr(leases_in_use, "GIVE_UP_S", PATIENCE_S)  # A busy machine must not leave the lease to expire.
    settings = {"members": members[:3], "secret": SECRET, "timeout_s": PATIENCE_S, "listen_http": "none"}
    replicas = [paxoskv.serve(tmp_path / str(at), me=members[at], ballast_bytes=0, **settings) for at in range(3)]
    try:
        leaving, staying, _ = await asyncio.gather(*(kv.open() for kv in replicas))
        for kv in replicas:
            await eventually(kv.ready, PATIENCE_S)
        with suppress(LeaseLost):
            async with Lock(leaving, "name", ttl_s=600):
                await leaving.close()
                assert await Lock(staying, "name").holder() is not None
        assert await Lock(staying, "name").holder() is None
    finally:
        await asyncio.gather(*(kv.close() for kv in replicas))


async def test_a_block_ends_although_the_only_node_has_stopped(data, members) -> None:
    async def outlast() -> None:
        async with serve(data, members) as kv, Lock(kv, "name"):
            await kv.close()

    with pytest.raises(LeaseLost, match="its client was closed"):
        await outlast()

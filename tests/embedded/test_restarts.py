"""An application can be started several times in one process, as its own tests do."""

from __future__ import annotations

import asyncio
import shutil
from dataclasses import dataclass

import pytest

import paxoskv
from tests.embedded.conftest import PATIENCE_S, serve

pytestmark = pytest.mark.cluster


@dataclass
class Config:
    greeting: str = "hello"


def test_a_client_and_its_parts_start_afresh_on_another_loop_and_with_an_empty_directory(data, members) -> None:
    kv = serve(data, members)
    settings, cache = paxoskv.Settings(kv, "config/", Config), paxoskv.Cache(kv, "config/")
    view, election = cache.scoped("config/"), paxoskv.Election(kv, "scheduler")

    async def start(greeting: str) -> None:
        async with asyncio.timeout(PATIENCE_S), kv, settings, cache, election:
            assert (settings.current, len(view)) == (Config(), 0)
            await kv.put("config/greeting", greeting)
            assert await settings.refreshed() == Config(greeting)
            assert (await view.refreshed())["greeting"].value == greeting.encode()
            for part in (settings, cache):
                with pytest.raises(RuntimeError, match="entered once at a time"):
                    await part.__aenter__()

    for greeting in ("welcome", "good morning"):
        asyncio.run(start(greeting))
        shutil.rmtree(data)

"""An embedded node without peers refuses a journal that has lost a commit, as it refuses other damage (P86)."""

import pytest

import paxoskv
from paxoskv.node.runtime.exits import QUARANTINED
from paxoskv.storage.lockfile import holder
from paxoskv.storage.startup_checks import JOURNAL_NAME
from tests.embedded.conftest import PATIENCE_S, serve
from tests.support import eventually

pytestmark = pytest.mark.cluster


async def test_serve_raises_until_the_lost_write_is_back(data, members):
    versions = []
    for value in ("first", "last"):
        async with serve(data, members) as kv:
            await kv.put("key", value)
        await eventually(lambda: holder(data) is None, PATIENCE_S)
        versions.append((data / JOURNAL_NAME).read_bytes())
    (data / JOURNAL_NAME).write_bytes(versions[0])
    with pytest.raises(paxoskv.NodeFailure, match=r"has lost its last .*`paxoskv recover`") as refusal:
        await serve(data, members).open()
    assert refusal.value.code == QUARANTINED
    with pytest.raises(paxoskv.NodeFailure, match="has lost its last"):
        serve(data, members, paxoskv.sync).open()
    (data / JOURNAL_NAME).write_bytes(versions[1])
    async with serve(data, members) as kv:
        assert (await kv.get("key")).value == b"last"

"""These tests use virtual time and fake nodes, as those of the client do."""

from tests.client.conftest import (
    _virtual_time as _virtual_time,
    node as node,
    pytest_asyncio_loop_factories as pytest_asyncio_loop_factories,
    trio as trio,
)

"""When a node that is nearly out of memory closes the connections of its TLS clients (H7)."""

import asyncio

import pytest

from paxoskv.node.runtime.tls_memory_admission import UPLOADER_BYTES
from paxoskv.node.runtime.tls_shedding import TlsClients

COUNT = 100


class Connection:
    """Like a real one, it frees its memory only after the turn in which it is closed."""

    is_closed = is_freed = False

    def abort(self):
        self.is_closed = True
        asyncio.get_running_loop().call_soon(setattr, self, "is_freed", True)


def connected(lacking_bytes, each_bytes):
    connections = [Connection() for _ in range(COUNT)]
    clients = TlsClients(lambda: each_bytes * sum(one.is_freed for one in connections) - lacking_bytes)
    for connection in connections:
        clients.add(connection)
    return clients, connections


@pytest.mark.parametrize(("each_bytes", "goes_on"), [(1001, True), (1000, False)])
async def test_a_node_goes_on_only_if_it_is_no_longer_short_of_memory(each_bytes, goes_on, caplog):
    clients, connections = connected(COUNT * 1000, each_bytes)
    assert await clients.shed() is goes_on
    assert all(one.is_closed for one in connections)
    assert [record.connections for record in caplog.records] == [COUNT]


async def test_the_exit_does_not_wait_for_connections_that_cannot_be_the_cause(caplog):
    clients, connections = connected(COUNT * UPLOADER_BYTES, UPLOADER_BYTES)
    assert not await clients.shed()
    assert not any(one.is_closed for one in connections)
    assert not caplog.records


async def test_connections_that_have_ended_are_neither_kept_nor_counted(caplog):
    clients, connections = connected(1, UPLOADER_BYTES)
    connections.clear()
    assert not await clients.shed()
    assert not caplog.records

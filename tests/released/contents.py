"""What a state machine holds, as JSON has it, and one write on the wire: with released packages and with today's."""

from __future__ import annotations

from typing import Any

from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.config import NodeConfig
from paxoskv.node.server import recover
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoints import Checkpoints
from paxoskv.storage.journal import Journal
from tests.cluster.wire import PlainClient


async def recovered(config: NodeConfig) -> Machine:
    """The state that a start finds."""
    journal = await Journal.open(config.directory, config.cluster_id, 1)
    try:
        return await recover(config, journal, Checkpoints(Folder(config.directory)), lambda: Machine(config.kv_limits))
    finally:
        await journal.close()


def contents(machine: Machine) -> dict[str, Any]:
    """Return the digest, and whatever else readers can see."""
    records = machine.query(Query(b"", b"", 10_000, 1 << 30, scan_max=10_000)).records
    return {
        "applied_slot": machine.applied_slot,
        "digest": machine.digest(),
        "revision": machine.revision,
        "compacted_revision": machine.compacted_revision,
        "now_ms": machine.now_ms,
        "sessions": machine.sessions,
        "leases": [list(lease) for lease in machine.list_leases(0, 100)],
        "keys": {key.hex(): [_told(field) for field in record] for key, record in records},
        "users": {name: list(user.roles) for name, user in machine.rights.users.items()},
        "roles": {name: [_told(role) for role in its] for name, its in machine.rights.roles.items()},
        "members": [_told(change) for change in machine.members],
        "changes": sum(len(events) for _, events in machine.events(machine.compacted_revision + 1, machine.revision)),
    }


async def retry(client: PlainClient, write: bytes) -> list[Any]:
    """Send an encoded write, perhaps for the second time; return its reply without the ballot of who answers."""
    status, _, reply = await client.request(protocol.WRITE, write)
    return [status, _told(reply)]


def _told(field: Any) -> Any:
    if isinstance(field, tuple | list):
        return [_told(one) for one in field]
    return bytes(field).hex() if isinstance(field, bytes | memoryview) else field

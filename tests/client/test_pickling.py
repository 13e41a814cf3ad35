"""What a program is given survives the way to another process, or says plainly that it cannot."""

from __future__ import annotations

import inspect
import pickle
from typing import Any

import pytest

import paxoskv
from paxoskv import aio, errors, ops, sync
from paxoskv.node.runtime.exits import NodeFailure, Quarantined
from tests.client.fake import FakeNode
from tests.virtual_time import in_thread

pytestmark = pytest.mark.core

MORE_ARGUMENTS: dict[str, tuple[Any, ...]] = {"Compacted": (17,), "Overloaded": (0.5,)}
ERRORS = [kind for _, kind in inspect.getmembers(errors, inspect.isclass) if issubclass(kind, errors.PaxoskvError)]


def there(thing: object) -> Any:
    """Return what arrives in another process."""
    return pickle.loads(pickle.dumps(thing))  # noqa: S301 - the test made it


@pytest.mark.parametrize("kind", ERRORS)
def test_every_error_arrives_as_it_was(kind: type[errors.PaxoskvError]) -> None:
    """A worker of a process pool whose error cannot be read hangs its caller."""
    error = kind("why", *MORE_ARGUMENTS.get(kind.__name__, ()))
    error.add_note("where")
    arrived = there(error)
    assert (type(arrived), str(arrived), vars(arrived)) == (kind, "why", vars(error))


def test_the_number_of_a_refused_operation_arrives_once() -> None:
    arrived = there(errors.LeaseNotFound("gone", 3))
    assert (str(arrived), arrived.operation) == ("gone (operation 3 of the transaction)", 3)


@pytest.mark.parametrize("error", [NodeFailure(3, "why"), Quarantined("why")])
def test_the_failure_of_a_node_under_test_arrives(error: NodeFailure) -> None:
    assert (str(there(error)), there(error).code) == ("why", error.code)


async def test_results_arrive_as_they_were(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        count = ops.incr("n")
        done = await kv.txn(compare=[ops.absent("n")], then=[count, ops.get("n")])
        results = [done, await kv.get("n"), await kv.range("n"), await kv.count("n"), await kv.get_many(["n"])]
    assert there(results) == results
    arrived, its_count = there((done, count))
    assert arrived.of(its_count) == 1
    with pytest.raises(LookupError, match="pickle a result together with its operations"):
        there(done).of(count)


async def test_connected_objects_refuse_to_be_pickled(node: FakeNode) -> None:
    async with paxoskv.connect(node.endpoint) as kv, kv.lease() as lease:
        for thing in (kv, kv.scoped("a"), kv.typed(paxoskv.JSON), kv.watch("a"), lease, paxoskv.Lock(kv, "name")):
            with pytest.raises(TypeError, match="connect in the other process"):
                pickle.dumps(thing)


@in_thread
def test_a_blocking_client_can_be_pickled_until_it_is_connected() -> None:
    """Its views and recipes as well, which say the same afterwards: see `ClientState`."""
    kv = there(sync.connect("127.0.0.1:1", timeout_s=0.01))
    with pytest.raises(errors.Unavailable):
        kv.__enter__()
    with pytest.raises(TypeError, match="connect in the other process"):
        pickle.dumps(sync.Lock(kv, "name"))

"""The blocking client has the face of the asyncio client: its names, arguments, results, and types."""

from __future__ import annotations

import inspect
import re
import threading
from annotationlib import Format
from typing import Any

import pytest

import paxoskv
from paxoskv import aio, sync
from paxoskv.sync.facade import Attribute, without_asyncio
from tests.client.fake import FakeNode
from tests.support import PortLease

pytestmark = pytest.mark.core

PARTS = ["Lease", "Store", "Transaction", "TypedStore", "TypedTransaction", "TypedWatch", "Watch"]
RECIPES = [
    "Barrier",
    "Cache",
    "Claim",
    "Counter",
    "Election",
    "Lock",
    "Partitioner",
    "PeriodicJob",
    "Queue",
    "RWLock",
    "RateLimiter",
    "Registration",
    "Scheduler",
    "Semaphore",
    "Settings",
    "Tasks",
]
MODULE_NAMES = ["Client", "connect", "node_status", *PARTS, *RECIPES]


def public(thing: object) -> dict[str, Any]:
    """Return the attributes that are meant for users."""
    return {name: value for name, value in inspect.getmembers(thing) if not name.startswith("_")}


def parameters(call: Any) -> list[tuple[str, object, object, object]]:
    """Return name, kind, default and annotation of each parameter."""
    found = inspect.signature(call, annotation_format=Format.STRING).parameters.values()
    return [(each.name, each.kind, each.default, each.annotation) for each in found]


def test_the_blocking_client_has_exactly_the_names_of_the_asyncio_client() -> None:
    """A call that the asyncio client learns needs its line in the blocking one."""
    assert public(sync.Client).keys() == public(aio.Client).keys()


@pytest.mark.parametrize("name", sorted(public(aio.Client)))
def test_every_call_has_the_arguments_and_the_text_of_the_asyncio_one(name: str) -> None:
    ours, theirs = getattr(sync.Client, name), getattr(aio.Client, name)
    assert parameters(ours) == parameters(theirs)
    assert (ours.__doc__ == without_asyncio(theirs.__doc__)) == ("aclosing" not in theirs.__doc__)
    assert not inspect.iscoroutinefunction(ours)


@pytest.mark.parametrize("name", PARTS + RECIPES)
def test_blocking_classes_have_the_methods_and_arguments_of_the_asyncio_ones(name: str) -> None:
    ours, theirs = getattr(sync, name), getattr(aio, name)
    assert public(ours).keys() == public(theirs).keys()
    for attribute, call in public(theirs).items():
        if callable(call):
            expected = parameters(call)
            if call in (aio.PeriodicJob.run, aio.PeriodicJob.run_forever, aio.Election.lead):
                # Blocking work has the caller's thread.
                expected.remove(("in_thread", inspect.Parameter.KEYWORD_ONLY, True, "bool"))
            found = parameters(getattr(ours, attribute))
            if issubclass(theirs, aio.Queue) and attribute in ("run_forever", "start"):  # only these may use greenlets
                assert found.pop()[0] == "real_thread"
            assert found == expected, attribute
            assert not inspect.iscoroutinefunction(getattr(ours, attribute))


@pytest.mark.parametrize("name", RECIPES)
def test_recipes_are_made_with_the_same_arguments(name: str) -> None:
    def named(thing: type) -> list[tuple[str, object]]:
        return [(each.name, each.default) for each in inspect.signature(thing).parameters.values()]

    if name != "Claim":  # made by a queue
        assert named(getattr(sync, name)) == named(getattr(aio, name))


@pytest.mark.parametrize("name", ["connect", "node_status"])
def test_blocking_connect_functions_have_the_arguments_of_the_asyncio_ones(name: str) -> None:
    assert parameters(getattr(sync, name)) == parameters(getattr(aio, name))


@pytest.mark.parametrize("name", sorted({"connect", "serve", "Scheduler", *RECIPES} - {"Claim"}))
def test_help_explains_every_argument(name: str) -> None:
    thing = getattr(sync, name)
    assert set(inspect.signature(thing).parameters) - {"kv"} <= set(re.findall(r"(\w+)[`:]", thing.__doc__))


@pytest.mark.parametrize("name", PARTS + RECIPES)
def test_the_source_has_the_text_of_each_property_for_editors(name: str) -> None:
    for kind in getattr(sync, name).__mro__:
        for member in vars(kind).values():
            if isinstance(member, Attribute):
                assert f'"""{member.__doc__.splitlines()[0]}"""' in inspect.getsource(kind)


def test_the_id_of_a_lease_is_a_plain_property() -> None:
    """pyright matches no other descriptor with a protocol, and would reject `kv.put(key, value, lease=lease)`."""
    assert type(vars(sync.Lease)["id"]) is property


def test_the_module_offers_what_it_should() -> None:
    assert set(sync.__all__) == {*MODULE_NAMES, "EmbeddedClient", "serve", "Lost", "close_all"}
    assert inspect.signature(sync.serve) == inspect.signature(paxoskv.serve)
    assert set(MODULE_NAMES) <= set(aio.__all__)
    assert paxoskv.sync is sync


def test_results_are_those_of_the_asyncio_client(node: FakeNode) -> None:
    with sync.connect(node.endpoint) as kv:
        assert kv.put("k", b"v").revision == 1
        assert kv.get("k", consistency="stale").value == b"v"
        assert kv.cas("k", "w", expect="v").succeeded
        assert [entry.key for entry in kv.scan("k")] == [b"k"]
        assert kv.range("k", limit=1).entries[0].value == b"w"
        assert kv.delete("k").deleted
        assert kv.status()["role"] == "leader"
    assert sync.node_status(node.endpoint, timeout_s=60)["node"] == 1


def test_wrong_arguments_are_told_as_python_tells_them(node: FakeNode) -> None:
    unknown: Any = {"colour": "blue"}
    with sync.connect(node.endpoint) as kv, pytest.raises(TypeError, match="colour"):
        kv.put("k", "v", **unknown)
    with pytest.raises(paxoskv.BadRequest, match="timeout_s"):
        sync.connect("a:1", timeout_s=0)


@pytest.mark.parametrize("name", ["Barrier", "Cache", "Lock", "Queue", "RWLock"])
def test_a_recipe_says_that_it_needs_a_blocking_client(name: str) -> None:
    more = [2] if name == "Barrier" else []
    with pytest.raises(
        TypeError, match=r"needs a client from `paxoskv\.sync\.connect`.*paxoskv\.client\.client\.Client"
    ):
        getattr(sync, name)(aio.connect("a:1"), "jobs", *more)
    with pytest.raises(TypeError, match=r"needs a client from `paxoskv\.sync\.connect`"):
        sync.Registration.members(aio.connect("a:1"), "web")


def test_waiting_for_a_time_that_is_none_is_refused(node: FakeNode) -> None:
    patience: Any = "x"
    expected = pytest.raises(TypeError, match="the timeout must be a number of seconds")
    with sync.connect(node.endpoint) as kv, kv.lease() as lease, expected:
        lease.lost.wait(patience)


def test_a_closed_client_says_so(node: FakeNode) -> None:
    kv = sync.connect(node.endpoint)
    with kv:
        kv.get("k")
    with pytest.raises(RuntimeError, match="the client is closed"):
        kv.get("k")
    with sync.connect(node.endpoint), pytest.raises(RuntimeError, match="the client is closed"):
        kv.get("k")  # also while the loop goes on for others
    with kv:
        kv.get("k")


def test_the_loop_ends_with_the_last_client(node: FakeNode) -> None:
    before = set(threading.enumerate())
    with sync.connect(node.endpoint) as one:
        with sync.connect(node.endpoint) as other:
            assert one.put("k", "v").revision == 1
            assert other.get("k").value == b"v"
            assert len(set(threading.enumerate()) - before) == 1
        assert one.get("k").value == b"v"
    assert set(threading.enumerate()) <= before


def test_a_client_that_nobody_answers_leaves_no_thread(ports: PortLease) -> None:
    before = set(threading.enumerate())
    with pytest.raises(paxoskv.Unavailable, match="no node answered"):
        sync.connect(f"127.0.0.1:{ports.take(1)[0]}", timeout_s=0.1).__enter__()
    assert set(threading.enumerate()) <= before


def test_a_scan_may_be_left_early_and_outlive_its_client(node: FakeNode) -> None:
    with sync.connect(node.endpoint) as kv:
        for number in range(3):
            kv.put(f"k{number}", "v")
        for entry in kv.scan("k"):
            assert entry.key == b"k0"
            break
        late = kv.scan("k")
        assert next(late).key == b"k0"
    with pytest.raises(RuntimeError, match="closed"):
        next(late)

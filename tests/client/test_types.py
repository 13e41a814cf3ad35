"""Arguments of a wrong Python type: a TypeError says what was expected, and nothing is sent."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from paxoskv import aio, ops, sync
from paxoskv.errors import BadRequest
from tests.client.fake import FakeNode

WRONG: Any = "x"
"""What no type checker would let pass."""

CALLS: dict[str, tuple[Callable[[Any], Awaitable[Any]], str]] = {
    "lease of a put": (lambda kv: kv.put("k", "v", lease=WRONG), "a Lease or its number, not 'x'"),
    "lease of many puts": (lambda kv: kv.put_many({"k": "v"}, lease=0.5), "a Lease or its number"),
    "no lease to renew": (lambda kv: kv.keep_alive(None), "a Lease or its number, not None"),
    "no lease to revoke": (lambda kv: kv.revoke(None), "a Lease or its number, not None"),
    "one text for many items": (lambda kv: kv.put_many("ab"), "items must be a dict"),
    "texts for many items": (lambda kv: kv.put_many(["ab", "cd"]), "items must be a dict"),
    "one text for all items": (lambda kv: kv.put_all("ab"), "items must be a dict"),
    "texts for all items": (lambda kv: kv.put_all(["ab", "cd"]), "items must be a dict.* one of them is 'ab'"),
    "bytes among all items": (lambda kv: kv.put_all(iter([("a", "b"), b"cd"])), "one of them is 2 bytes"),
    "a number for many items": (lambda kv: kv.put_many(5), "items must be a dict"),
    "one text for many keys": (lambda kv: kv.get_many("ab"), "keys must be a list of str or bytes, not 'ab'"),
    "no keys": (lambda kv: kv.get_many(None), "keys must be a list"),
    "number to add": (lambda kv: kv.incr("k", WRONG), "number to add must be an int, not str"),
    "limit": (lambda kv: kv.range(limit=WRONG), "the limit must be an int, not str"),
    "created": (lambda kv: kv.range(created=5), "created must be a pair"),
    "modified": (lambda kv: kv.count(modified=(1, 2, 3)), "modified must be a pair"),
    "continuation": (lambda kv: kv.range(continuation=b"k"), "the continuation must come from the previous page"),
    "one operation": (lambda kv: kv.txn(then=ops.put("a", "b")), "then must be a list of operations made by"),
    "text for operations": (lambda kv: kv.txn(otherwise="ab"), "otherwise must be a list of operations"),
    "compare for an operation": (lambda kv: kv.txn(then=[ops.absent("a")]), "then must be a list of operations"),
    "one compare": (lambda kv: kv.txn(compare=ops.absent("a")), "compare must be compares made by"),
    "operation for a compare": (lambda kv: kv.txn(compare=[ops.put("a", "b")]), "compare must be compares"),
    "time to live": (lambda kv: kv.grant(WRONG), "time to live must be a number of seconds, not str"),
    "endpoint": (lambda kv: kv.status(7301), "an endpoint must be str"),
    "endpoint of a status": (lambda kv: aio.node_status(b"a:1"), "an endpoint must be str"),
    "timeout of a status": (lambda kv: aio.node_status("a:1", timeout_s=WRONG), "timeout must be a number"),
}
HUGE = 10**5000
"""More digits than Python turns into text."""
OUT_OF_RANGE: dict[str, tuple[Callable[[Any], Awaitable[Any]], str]] = {
    "number to add": (lambda kv: kv.incr("k", HUGE), "it must fit in a signed 64-bit integer"),
    "lease": (lambda kv: kv.put("k", "v", lease=HUGE), "leases are numbers"),
    "revision": (lambda kv: kv.get("k", revision=HUGE), "revisions are numbers"),
    "limit": (lambda kv: kv.delete_range(prefix="k", limit=HUGE), "it must be a number from 0"),
}
MAKERS: dict[str, tuple[Callable[[aio.Client], Any], str]] = {
    "lease": (lambda kv: kv.lease(WRONG), "time to live must be a number of seconds"),
    "with_timeout": (lambda kv: kv.with_timeout(WRONG), "timeout must be a number of seconds"),
    "guarded": (lambda kv: kv.guarded([ops.absent("k")]), "guards must be compares"),
    "typed": (lambda kv: kv.typed(WRONG), "a codec must have encode and decode methods"),
    "no client": (lambda kv: aio.Lock(WRONG, "a"), "a recipe needs a client"),
    "blocking client": (lambda kv: aio.Queue(sync.connect("a:1"), "a"), "recipe of the same name"),
    "semaphore": (lambda kv: aio.Semaphore(kv, "a", WRONG), "the limit must be an int"),
    "barrier": (lambda kv: aio.Barrier(kv, "a", WRONG), "the number of parties must be an int"),
    "value of a lock": (lambda kv: aio.Lock(kv, "a", value=5), "the value must be str or bytes"),
    "claim": (lambda kv: aio.Queue(kv, "a").claim(WRONG), "timeout must be a number of seconds"),
}
WAITS: dict[str, Callable[[aio.Client], Awaitable[Any]]] = {
    "lock": lambda kv: aio.Lock(kv, "a").acquire(WRONG),
    "barrier": lambda kv: aio.Barrier(kv, "a", 1).enter(WRONG),
    "queue": lambda kv: aio.Queue(kv, "a").get(WRONG),
    "watch": lambda kv: kv.watch("a").next(WRONG),
}


@pytest.mark.usefixtures("each_client")
@pytest.mark.parametrize(("call", "expected"), CALLS.values(), ids=CALLS)
async def test_a_call_with_a_wrong_type_says_what_it_expects(
    node: FakeNode, call: Callable[[Any], Awaitable[Any]], expected: str
) -> None:
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(TypeError, match=expected):
            await call(kv)
    assert node.payloads == []


@pytest.mark.parametrize("items", ["ab", ["ab"], {"ab"}, ("ab", "cd")])
async def test_a_typed_view_takes_no_text_for_a_pair(items: Any) -> None:
    with pytest.raises(TypeError, match="items must be a dict"):
        await aio.connect("a:1").typed(str).put_many(items)


@pytest.mark.parametrize(("call", "expected"), OUT_OF_RANGE.values(), ids=OUT_OF_RANGE)
async def test_a_number_that_python_cannot_print_is_refused_like_others(
    node: FakeNode, call: Callable[[aio.Client], Awaitable[Any]], expected: str
) -> None:
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(BadRequest, match=f"a number of 16610 bits: {expected}"):
            await call(kv)
    assert node.payloads == []


@pytest.mark.parametrize(("make", "expected"), MAKERS.values(), ids=MAKERS)
async def test_a_constructor_names_the_expected_type_of_a_wrong_argument(
    make: Callable[[aio.Client], Any], expected: str
) -> None:
    with pytest.raises(TypeError, match=expected):
        make(aio.connect("a:1"))


@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
async def test_a_timeout_of_the_wrong_type_is_refused_before_anything_is_sent(
    node: FakeNode, wait: Callable[[aio.Client], Awaitable[Any]]
) -> None:
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(TypeError, match="the timeout must be a number of seconds, not str"):
            await wait(kv)
    assert node.payloads == []


async def test_ending_a_lease_with_a_timeout_of_the_wrong_type_keeps_the_lease(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv, kv.lease(600) as lease:
        with pytest.raises(TypeError, match="the timeout must be a number of seconds, not str"):
            await lease.end(WRONG)
        assert not lease.is_lost


async def test_a_scan_with_a_wrong_type_says_what_it_expects(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(TypeError, match="the limit must be an int"):
            await anext(kv.scan(limit=WRONG))
        with pytest.raises(TypeError, match="the page size must be an int"):
            await anext(kv.scan(page_size=WRONG))


@pytest.mark.parametrize("connect", [aio.connect, sync.connect])
def test_connecting_with_wrong_types_says_what_it_expects(connect: Callable[..., Any]) -> None:
    for endpoints in (b"127.0.0.1:7301", 7301, [b"127.0.0.1:7301"]):
        with pytest.raises(TypeError, match=r"endpoints must be a str like 127\.0\.0\.1:7301, or a list"):
            connect(endpoints)
    for timeout_s in ("x", None):
        with pytest.raises(TypeError, match="the timeout must be a number of seconds"):
            connect("a:1", timeout_s=timeout_s)
    with pytest.raises(TypeError, match="max_in_flight must be an int"):
        connect("a:1", max_in_flight=0.5)


@pytest.mark.usefixtures("each_client")
async def test_an_unknown_choice_is_refused_whatever_its_type(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(BadRequest, match="choose linearizable"):
            await kv.get("k", consistency=["stale"])
    with pytest.raises(BadRequest, match="choose =, !="):
        ops.version("k", ["="], 1)


@pytest.mark.usefixtures("each_client")
async def test_a_flag_is_what_python_takes_for_true(node: FakeNode) -> None:
    """A number must never turn into another flag than the one it was given for."""
    async with aio.connect(node.endpoint) as kv:
        await kv.put("a", "v", previous=WRONG)
        await kv.put("b", "v", previous=2)
        page = await kv.range(descending=WRONG, keys_only=0)
    assert [(entry.key, entry.value) for entry in page.entries] == [(b"b", b"v"), (b"a", b"v")]


async def test_a_counter_is_set_to_numbers_only(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(TypeError, match="the value must be an int, not float"):
            await aio.Counter(kv, "visits").set(1.5)
    assert node.payloads == []

"""Asking who holds a name, at a node that can list lines and at one that cannot."""

from __future__ import annotations

import msgspec
import pytest

from paxoskv import BadRequest, Semaphore
from paxoskv.kv.recipe_keys.lock_holders import VALUE_BYTES, HolderOrWaiter, WaitQueueInfo
from paxoskv.net import protocol
from paxoskv.recipes.lock_listing import lines_below, lines_of
from tests.client import fake
from tests.client.fake import BALLOT, raw

pytestmark = pytest.mark.usefixtures("unwatched")

LEASE = 0x2ABC << 48


@pytest.fixture(autouse=True)
def _listing(monkeypatch):
    monkeypatch.setitem(fake.KINDS, protocol.HOLDERS, "holders")


def page(*lines, resume=None):
    return raw(protocol.OK, BALLOT, 1, 1, msgspec.to_builtins(lines, builtin_types=(bytes,)), resume)


def asked(node):
    return [protocol.decode(payload)[2:] for payload in node.received("holders")]


@pytest.mark.parametrize("last", [None, b"b", b"a"], ids=["the end", "the same again", "backwards"])
async def test_pages_are_read_as_long_as_they_advance(node, kv, last):
    first, second = WaitQueueInfo(b"xa", "lock", 0, 0, []), WaitQueueInfo(b"xb", "lock", 0, 0, [])
    node.plan["holders"] += [page(first, resume=b"b"), page(second, resume=last)]
    assert [line async for line in lines_below(kv, b"x")] == [first, second]
    assert asked(node) == [(b"x", b"", 0), (b"x", b"b", 0)]


async def test_a_line_that_was_cut_is_read_from_its_keys_and_keeps_the_times_of_the_node(node, kv):
    value = b"v" * 2 * VALUE_BYTES
    async with Semaphore(kv, "name", 2, value=value) as first, Semaphore(kv, "name", 2) as second:
        waiter = await kv.put("name/.semaphore/z.2", "waits")
        said = [
            HolderOrWaiter(first.key, value[: VALUE_BYTES + 1], first.token, 1, 1, True, came_s=7.0),
            HolderOrWaiter(second.key, b"", second.token + 9, 1, 1, True, came_s=8.0),  # an earlier key of that name
        ]
        whole, other = WaitQueueInfo(b"name", "lock", 1, 0, said[1:]), WaitQueueInfo(b"name", "barrier", 2, 0, [])
        node.plan["holders"].append(page(WaitQueueInfo(b"name", "semaphore", 1, 9, said), whole, other))
        line, *rest = await lines_of(kv, b"name")
        assert [(one.value, one.token, one.is_holder, one.came_s) for one in line.parties] == [
            (value, first.token, True, 7.0),
            (b"", second.token, True, None),
            (b"waits", waiter.revision, False, None),
        ]
    assert (line.holding, line.waiting, rest, asked(node)) == (2, 1, [whole, other], [(b"name", b"", 1)])


async def test_a_name_that_no_recipe_can_have_is_refused(kv):
    with pytest.raises(BadRequest, match="begins with a dot"):
        await lines_of(kv, b"name/.lock")

"""The verdict that a node gives a lock's caller about keys that the caller may not read."""

from itertools import islice

import pytest
from hypothesis import given, strategies as st

from paxoskv.kv import commands, operations as ops, permissions
from paxoskv.kv.recipe_keys.lock_classes import Verdict
from paxoskv.net import protocol
from paxoskv.node.reads import rival_lookup
from paxoskv.node.request_types import Caller, Refusal
from tests.node.lab import Answers
from tests.node.live import BOTH, LiveNode, idle
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core

LINE, KEY = b"n/.lock/", b"n/.lock/1"
OWN = LINE, b"n/.lock0"


def as_ana():
    client = Answers()
    client.caller = Caller("", "ana")
    return client


async def restricted(*permission):
    node = LiveNode()
    await node.enforce(permission or (*OWN, BOTH))
    return node


async def verdict(node, key=KEY, directory=LINE):
    status, _ballot, _revision, _slot, found = await node.ask(protocol.RIVALS, directory, key, client=as_ana())
    assert status == protocol.OK
    return Verdict(found)


async def join(node, key=KEY, user="ana"):
    await node.put(key, lease=await node.grant(user=user))


async def as_etcd(node):
    await node.write((commands.GRANT_WITH, 60_000, 0xA1, commands.SHARED))
    await node.put(b"n/a1", lease=0xA1)


OTHERS = {
    "etcd": (as_etcd, Verdict.WAIT),
    "rwlock": (lambda node: node.put(b"n/.rwlock/1.r"), Verdict.GIVE_UP),
    "semaphore": (lambda node: node.put(b"n/.semaphore/1.2"), Verdict.GIVE_UP),
    "redis": (lambda node: node.put(b"n", b"n/.redis/lock"), Verdict.GIVE_UP),
    "marker alone": (lambda node: node.put(b"n/.redis/lock"), Verdict.PROCEED),
    "marker of an earlier key": (lambda node: node.put(b"n/.redis/lock", b"n"), Verdict.PROCEED),
    "data": (lambda node: node.put(b"n", b"n/a1", b"n/data", b"n/x/.rwlock/1.w"), Verdict.PROCEED),
    "other recipes": (lambda node: node.put(b"n/.election/1", b"n/.job/1", b"n/.lock/0"), Verdict.PROCEED),
}


@pytest.mark.parametrize(("come", "expected"), OTHERS.values(), ids=OTHERS)
@on_virtual_time
async def test_only_older_keys_of_rivals_and_of_etcd_count(come, expected):
    node = await restricted()
    await join(node)
    await come(node)
    await join(node, b"n/.lock/2")
    found = [await verdict(node, LINE + key) for key in (b"1", b"2", b"absent")]
    assert found == [Verdict.PROCEED, expected, expected]


@on_virtual_time
async def test_the_key_of_another_user_does_not_tell_when_a_rival_has_come():
    node = await restricted()
    await join(node, user="root")
    await node.put(b"n/.rwlock/1.r")
    assert await verdict(node) is Verdict.GIVE_UP


@pytest.mark.parametrize(
    ("directory", "key", "own", "expected"),
    [
        (b"n/.election/", b"n/.election/1", (b"n/.election/", b"n/.election0"), [Verdict.WAIT, Verdict.WAIT]),
        (b"n/.redis/", b"n", (b"n", b"n\0"), [Verdict.PROCEED, Verdict.GIVE_UP]),
    ],
)
@on_virtual_time
async def test_a_recipe_learns_only_what_it_acts_on(directory, key, own, expected):
    node = await restricted(*own, BOTH)
    await as_etcd(node)
    with_etcd = await verdict(node, key, directory)
    await node.put(KEY)
    assert [with_etcd, await verdict(node, key, directory)] == expected


@pytest.mark.parametrize(
    "permission", [(*OWN, permissions.READ), (*OWN, permissions.WRITE), (KEY, KEY + b"\0", BOTH), (b"n", b"n\0", BOTH)]
)
@on_virtual_time
async def test_a_user_who_may_not_take_the_lock_gets_the_same_denial_whoever_holds_it(permission):
    node = await restricted(*permission)
    denial = await node.ask(protocol.RIVALS, LINE, KEY, client=as_ana())
    await node.put(b"n/.rwlock/1.r")
    assert denial[0] == protocol.DENIED
    assert await node.ask(protocol.RIVALS, LINE, KEY, client=as_ana()) == denial


@pytest.mark.parametrize(("directory", "key"), [(LINE, b"m/.lock/1"), (b"n/.queue/", b"n/.queue/1"), (b"", b"")])
@on_virtual_time
async def test_a_key_outside_a_known_line_is_refused(directory, key):
    assert (await LiveNode().ask(protocol.RIVALS, directory, key))[0] == protocol.BAD_REQUEST


PATHS = st.lists(st.sampled_from([b"n", b"/", b".", b"/.lock/", b"/.lock", b"/.redis/", b"\xff"])).map(b"".join)


@given(PATHS, PATHS, st.booleans())
def test_the_permission_that_is_checked_covers_the_key_and_belongs_to_the_name(directory, rest, is_inside):
    key = directory + rest if is_inside else rest
    if own := rival_lookup.own_keys(directory, key):
        assert own[0] <= key < own[1]
        assert directory in (own[0], own[0] + b"/.redis/")


@on_virtual_time
async def test_a_node_without_a_quorum_gives_no_verdict():
    node, client = await restricted(), as_ana()
    regain = node.lose_quorum()
    assert await node.ask(protocol.RIVALS, LINE, KEY, client=client) is None
    await node.put(b"n/.rwlock/1.r")
    regain()
    await idle()
    assert [answer[-1] for answer in client.got.values()] == [Verdict.GIVE_UP]


@pytest.mark.parametrize("loses_access", [False, True])
@on_virtual_time
async def test_an_older_rival_is_found_behind_pages_of_newer_ones_while_the_user_may_know(monkeypatch, loses_access):
    monkeypatch.setattr(rival_lookup, "PAGE_KEYS_MAX", 2)
    node = await restricted()
    await node.put(b"n/.rwlock/9.r")
    await join(node)
    await node.put(*(b"n/.rwlock/%d.r" % number for number in range(5)))
    steps = rival_lookup.verdict(node.view("ana"), LINE, KEY, OWN)
    assert len(list(islice(steps, 2))) == 2
    await node.write(ops.delete(b"n/.rwlock/0.r"))
    if loses_access:
        await node.govern((permissions.TAKE, "ana", "team"))
        with pytest.raises(Refusal):
            await node.run(steps)
    else:
        assert await node.run(steps) is Verdict.GIVE_UP

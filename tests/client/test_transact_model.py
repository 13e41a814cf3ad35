"""Concurrent calls of `transact` have the results of a serial run, in which each write takes effect at once."""

from __future__ import annotations

import asyncio
from functools import partial
from random import Random
from typing import NamedTuple

import pytest

from paxoskv import aio, ops
from paxoskv.kv.key_records import DEADLINE
from tests.client.threaded import Threaded

pytestmark = pytest.mark.core

KEYS = (b"a", b"b", b"c")
ROUND_S = 10


class Key(NamedTuple):
    value: bytes
    created: int
    lease: int


def random_steps(random, lease):
    """Return the calls of one transaction: their names, arguments and options."""
    options = [{}, {"keep_lease": True}, {"keep_lease": True}, {"lease": lease}, {"ttl_s": 5}, {"ttl_s": 15}]
    steps = []
    for name in random.choices(["get", "put", "delete"], [2, 4, 1], k=random.randint(1, 8)):
        key, value = random.choice(KEYS), b"%d" % random.getrandbits(32)
        steps.append((name, (key, value), random.choice(options)) if name == "put" else (name, (key,), {}))
    return steps


def run_serially(model, steps, revision, now_ms):
    """Apply the steps to the model, and yield what each returns."""
    for name, (key, *value), options in steps:
        old = model.get(key, Key(None, revision, 0))
        if name == "delete":
            model.pop(key, None)
        elif name == "put":
            lease = DEADLINE + now_ms + 1000 * options["ttl_s"] if "ttl_s" in options else options.get("lease", 0)
            model[key] = Key(*value, old.created, old.lease if "keep_lease" in options else lease)
        yield old.value if name == "get" else None


def blocking_work(steps, transaction):
    return [getattr(transaction, name)(*arguments, **options) for name, arguments, options in steps]


async def asyncio_work(steps, transaction):
    results = []
    for name, arguments, options in steps:
        result = getattr(transaction, name)(*arguments, **options)
        results.append(await result if name == "get" else result)
    return results


async def by_txn(kv, steps):
    """Make the same calls in a `txn`, which shows that the model has its rules."""
    done = await kv.txn(then=blocking_work(steps, ops))
    return [result.value if isinstance(result, aio.Entry) else None for result in done.results]


@pytest.mark.parametrize("seed", range(10))
async def test_concurrent_transactions_with_ttls_match_a_serial_model(node, kv, seed):
    random, model, lease = Random(seed), {}, (await kv.grant(600)).id
    async with Threaded(node.endpoint) as blocking:
        callers = 2 * [
            lambda steps: kv.transact(partial(asyncio_work, steps)),
            lambda steps: blocking.transact(partial(blocking_work, steps)),
            partial(by_txn, kv),
        ]
        for now_ms in range(0, 5000 * ROUND_S, 1000 * ROUND_S):
            # A key that only one caller writes tells when it committed, and causes no conflict.
            marks = [b"mark/%d/%d" % (now_ms, number) for number in range(len(callers))]
            plans = [[*random_steps(random, lease), ("put", (mark, b""), {})] for mark in marks]
            results = await asyncio.gather(*(call(steps) for call, steps in zip(callers, plans, strict=True)))
            revisions = [(await kv.get(mark)).entry.modified for mark in marks]
            for revision, steps, result in sorted(zip(revisions, plans, results, strict=True)):
                assert result == [*run_serially(model, steps, revision, now_ms)]
                stored = (await kv.range(revision=revision)).entries
                assert {one.key: Key(one.value, one.created, one.lease) for one in stored} == model
            node.store.pass_time(ROUND_S)
            model = {key: one for key, one in model.items() if not 0 < one.lease - DEADLINE <= now_ms + 1000 * ROUND_S}

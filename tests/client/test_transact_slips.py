"""`transact` and `update` lose no write without a word, and can end."""

from __future__ import annotations

import asyncio
import dataclasses
import pickle
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from unittest import mock

import pytest

from paxoskv import JSON, BadRequest, InvalidValue, TooLarge, testing

pytestmark = [pytest.mark.core, pytest.mark.real_time]


@pytest.fixture(scope="module")
def shared():
    with testing.node() as node, node.client(timeout_s=60) as kv:
        yield kv


@pytest.fixture
def blocking(shared, request):
    return shared.scoped(f"{request.node.name}/")


@pytest.fixture
def clock(monkeypatch):
    """The time of the conflicts, which only the test moves."""
    clock = SimpleNamespace(now_s=0)
    monkeypatch.setattr("paxoskv.client.conflicts.boot_s", lambda: clock.now_s)
    return clock


def warnings_of(caplog):
    return [one.getMessage() for one in caplog.records if one.name.startswith("paxoskv.client")]


@pytest.mark.parametrize("error", [None, ZeroDivisionError, asyncio.CancelledError])
async def test_a_write_after_the_end_of_the_work_raises(kv, blocking, error):
    leaked = []

    def work(transaction):
        leaked.append(transaction)
        if error:
            raise error

    async def async_work(transaction):
        work(transaction)

    for view, blocking_view in (kv, blocking), (kv.typed(str), blocking.typed(str)):
        with suppress(error or ()):
            await view.transact(async_work)
        with suppress(error or ()):
            blocking_view.transact(work)
    assert len(leaked) == 4
    for transaction in leaked:
        for write in partial(transaction.put, "k", "v"), partial(transaction.delete, "k"):
            with pytest.raises(RuntimeError, match="the transaction has ended"):
                write()


async def test_a_task_that_writes_during_the_commit_raises(kv):
    async def late(transaction):
        transaction.put("late", "v")

    async def work(transaction):
        transaction.put("k", "v")
        return asyncio.create_task(late(transaction))

    task = await kv.transact(work)
    with pytest.raises(RuntimeError, match="the transaction has ended"):
        await task


def generator(transaction):
    yield transaction.put("k", "v")


async def coroutine(transaction):
    transaction.put("k", "v")


async def async_generator(transaction):
    yield transaction.put("k", "v")


@pytest.mark.parametrize("work", [generator, coroutine, async_generator])
async def test_work_that_has_not_run_raises(kv, blocking, work):
    async def returning(transaction):
        return work(transaction)

    for view, given in (blocking, work), (blocking.typed(str), partial(work)):
        with pytest.raises(TypeError, match=rf"not written: the work {work.__name__} \(.* does not run"):
            view.transact(given)
    for view in kv, kv.typed(str):
        with pytest.raises(TypeError, match=r"returning .* does not run"):
            await view.transact(returning)


async def test_half_of_the_work_is_not_committed_if_its_helper_was_not_awaited(kv, blocking):
    def half(transaction):
        transaction.put("first", "v")
        return coroutine(transaction)

    async def async_half(transaction):
        return half(transaction)

    with pytest.raises(TypeError, match="`await` each helper"):
        blocking.transact(half)
    with pytest.raises(TypeError, match="`await` each helper"):
        await kv.typed(str).transact(async_half)
    assert not blocking.get("first")
    assert not await kv.get("first")


async def test_work_that_has_run_may_return_a_generator_or_a_coroutine(kv, blocking):
    async def work(transaction):
        transaction.put("k", "v")
        return kv.get("k")

    assert (await (await kv.transact(work))).value == b"v"
    assert [*blocking.transact(lambda transaction: transaction.put("k", "v") or (key for key in "k"))] == ["k"]
    assert [*blocking.transact(lambda transaction: (chr(byte) for byte in transaction.get("k")))] == ["v"]
    assert [*blocking.transact(lambda transaction: (key for key in transaction.scan("")))] == [b"k"]


async def test_an_awaited_put_names_its_cause(kv):
    async def work(transaction):
        await transaction.put("k", "v")

    for view in kv, kv.typed(str):
        with pytest.raises(TypeError, match="no `await` for a transaction's `put`"):
            await view.transact(work)
    assert not await kv.get("k")


def test_the_limit_counts_keys_and_not_their_puts(blocking):
    def work(transaction):
        for key in map(str, range(128)):
            transaction.put(key, "first")
            transaction.put(key, "last")

    blocking.transact(work)
    assert [entry.value for entry in blocking.scan()] == [b"last"] * 128


def put_again(count, transaction):
    for key in map(str, range(count)):
        transaction.delete(key)
        transaction.put(key, "new", keep_lease=True)


def test_keys_that_are_deleted_and_put_again_are_new_up_to_the_limit(blocking):
    old = blocking.put_many(dict.fromkeys(map(str, range(64)), "old"), ttl_s=600)
    blocking.transact(partial(put_again, 64))
    assert {(one.value, one.version, one.created > old.revision, one.lease) for one in blocking.scan()} == {
        (b"new", 1, True, 0)
    }


@pytest.mark.parametrize("count", [65, 128, 600])
async def test_more_keys_that_are_deleted_and_put_again_are_refused(kv, blocking, count):
    async def work(transaction):
        put_again(count, transaction)

    message = rf"puts again .* has {count} of those.* at most 128 .* fewer keys, or leave out those deletes"
    with pytest.raises(TooLarge, match=message):
        await kv.transact(work)
    with pytest.raises(TooLarge, match=message):
        blocking.transact(partial(put_again, count))
    assert not await kv.get("0")
    assert not blocking.get("0")


@pytest.fixture(params=["transact", "typed transact", "update"])
def conflicting(request, blocking, clock):
    """A call that sets `n` to -1. Its first five attempts take 25 s each, and conflict."""

    def change(_):
        if clock.now_s < 125:
            clock.now_s += 25
            blocking.incr("n")
        return -1

    return {
        "transact": partial(blocking.transact, lambda one: one.put("n", str(change(one.get("n"))))),
        "typed transact": partial(blocking.typed(int).transact, lambda one: one.put("n", change(one.get("n")))),
        "update": partial(blocking.typed(int).update, "n", change),
    }[request.param]


@pytest.mark.parametrize(("timeout_s", "attempts"), [(0, 1), (90, 4)])
def test_a_timeout_raises_between_attempts_with_nothing_written(blocking, conflicting, caplog, timeout_s, attempts):
    with pytest.raises(BadRequest, match="timeout_s"):
        conflicting(timeout_s=-1)
    with pytest.raises(TimeoutError, match="not applied"):
        conflicting(timeout_s=timeout_s)
    assert (int(blocking.get("n").value), warnings_of(caplog)) == (attempts, [])


def test_a_call_without_a_timeout_warns_once_and_goes_on(blocking, conflicting, caplog):
    conflicting()
    (warning,) = warnings_of(caplog)
    assert "attempt 3, after 75.0 s" in warning
    assert "through the client" in warning
    assert blocking.get("n").value == b"-1"


def test_the_timeout_passes_while_a_test_has_frozen_the_clock(blocking):
    def change(count):
        assert (count or 0) < 10, "the pauses alone have taken longer than the timeout"
        return blocking.incr("n").value

    with mock.patch("time.monotonic", return_value=0), pytest.raises(TimeoutError, match="not applied"):
        blocking.typed(int).update("n", change, timeout_s=0.001)


async def test_the_asyncio_client_times_out_and_warns_too(kv, clock, caplog):
    async def work(transaction):
        clock.now_s += 1000
        await transaction.get("n")
        if clock.now_s < 5000:
            await kv.incr("n")
        transaction.put("k", "v")

    for view in kv, kv.typed(JSON):
        with pytest.raises(TimeoutError, match="not applied"):
            await view.transact(work, timeout_s=1)
    assert not await kv.get("k")
    await kv.transact(work)
    assert len(warnings_of(caplog)) == 1
    await kv.scoped("late/").transact(work, timeout_s=1)
    assert await kv.get("late/k"), "a late attempt without a conflict commits"


@dataclasses.dataclass
class Account:
    balance: int


def test_a_typed_transaction_keeps_the_unknown_fields_of_what_it_has_read(blocking):
    def work(transaction):
        for _ in range(2):
            transaction.put("read", Account(transaction.get("read").balance + 1), ttl_s=600)
        transaction.put("unread", Account(transaction.get("deleted").balance))
        transaction.delete("deleted")
        assert transaction.get("deleted") is None
        transaction.put("deleted", Account(0))

    blocking.put_many(dict.fromkeys(["deleted", "read", "unread"], '{"balance":1,"new":2}'))
    blocking.typed(Account).transact(work)
    assert [(entry.value, entry.expires) for entry in blocking.scan()] == [
        (b'{"balance":0}', False),
        (b'{"balance":3,"new":2}', True),
        (b'{"balance":1}', False),
    ]
    with pytest.raises(InvalidValue, match="in the value of the key 'read'"):
        blocking.typed(int).transact(work)


def test_update_gives_a_ttl_only_to_a_new_key_and_cas_to_any(blocking):
    view = blocking.typed(int)
    revision = view.put("old", 1).revision
    for key, ttl_s in ("new", 600), ("new", 9000), ("old", 600):
        view.update(key, lambda _: 2, ttl_s=ttl_s)
    assert not view.cas("old", 3, revision=revision, ttl_s=600)
    assert 0 < blocking.ttl("new") <= 600
    assert blocking.ttl("old") is None
    assert view.cas("new", 3, revision=view.find("new").revision, ttl_s=9000)
    assert blocking.ttl("new") > 600


@pytest.mark.parametrize(("ttl_s", "error"), [(0, BadRequest), (10**12, BadRequest), ("1", TypeError)])
def test_update_checks_its_ttl_like_incr_even_if_the_key_exists(blocking, ttl_s, error):
    blocking.put("k", "1")
    for call in partial(blocking.incr, "k"), partial(blocking.typed(int).update, "k", abs):
        with pytest.raises(error):
            call(ttl_s=ttl_s)


PICKLE = SimpleNamespace(encode=pickle.dumps, decode=pickle.loads)


@pytest.mark.parametrize(
    ("codec", "value"),
    [(JSON, {"hunter2": 1}), (JSON, []), (Account | None, Account(1)), (Account, Account(1)), (PICKLE, Account(1))],
)
async def test_an_update_that_would_wipe_a_document_is_refused(kv, blocking, codec, value):
    await kv.typed(codec).put("k", value)
    blocking.typed(codec).put("k", value)
    with pytest.raises(BadRequest, match="must also return it") as refusal:
        await kv.typed(codec).update("k", lambda _: None)
    with pytest.raises(BadRequest, match="must also return it"):
        blocking.typed(codec).update("k", lambda _: None)
    assert "hunter2" not in str(refusal.value)
    assert await kv.typed(codec).get("k") == blocking.typed(codec).get("k") == value


@pytest.mark.parametrize("value", [0, "", False, 1.5, "paid"])
async def test_an_update_that_would_wipe_a_plain_json_value_is_refused(kv, blocking, value):
    await kv.typed(JSON).put("k", value)
    blocking.typed(JSON).put("k", value)
    with pytest.raises(BadRequest, match="must also return it"):
        await kv.typed(JSON).update("k", lambda _: None)
    with pytest.raises(BadRequest, match="must also return it"):
        blocking.typed(JSON).update("k", lambda _: None)
    assert await kv.typed(JSON).get("k") == blocking.typed(JSON).get("k") == value


async def test_an_update_that_forgets_to_return_the_first_value_of_a_key_is_refused(kv, blocking):
    def add(cart):
        cart = cart or []
        cart.append("pen")

    with pytest.raises(BadRequest, match="must also return it"):
        await kv.typed(JSON).update("cart", add)
    with pytest.raises(BadRequest, match="must also return it"):
        blocking.typed(JSON).update("cart", add)
    assert not await kv.get("cart")
    assert not blocking.get("cart")


@pytest.mark.parametrize(("codec", "value"), [(str | None, "["), (JSON, None), (int | None, 1)])
def test_an_update_may_keep_null_or_replace_a_scalar_whose_type_allows_it(blocking, codec, value):
    blocking.typed(codec).put("k", value)
    blocking.typed(codec).update("k", lambda _: None)
    assert blocking.get("k").value == b"null"


def test_a_transaction_may_replace_a_document_with_null(blocking):
    view = blocking.typed(Account | None)
    view.put("k", Account(1))
    view.transact(lambda transaction: transaction.get("k") and transaction.put("k", None))
    assert blocking.get("k").value == b"null"

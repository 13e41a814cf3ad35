"""Typed views take classes, and combine with other views and with caches in any order."""

import dataclasses
import pickle
from pathlib import Path

import msgspec
import pydantic
import pytest

from paxoskv import JSON, BadRequest, GuardFailed, InvalidValue, TypedEntry, ops, sync
from paxoskv.aio import Cache, Lock
from paxoskv.client.typed.codecs import to_codec
from tests.virtual_time import in_thread


@dataclasses.dataclass
class Plain:
    age: int = 0


class Struct(msgspec.Struct):
    age: int = 0


class Model(pydantic.BaseModel):
    age: int = 0


@pytest.mark.parametrize("kind", [Plain, Struct, Model])
async def test_a_class_is_stored_as_json_and_validated_both_ways(kv, kind):
    users = kv.typed(kind).scoped("users/").with_timeout(30)
    await users.put_many({"ann": kind(age=3), "bob": kind()})
    assert (await kv.get("users/ann")).value == b'{"age":3}'
    assert await users.get_many(["ann", "eve"]) == {b"ann": kind(age=3)}
    wrong = kind()
    wrong.age = "old"
    with pytest.raises(BadRequest, match="age"):
        await users.put("ann", wrong)
    with pytest.raises(BadRequest, match="its type is Other"):
        await users.put("ann", dataclasses.make_dataclass("Other", ["name"])("Ann"))
    with pytest.raises(GuardFailed):
        await users.guarded(ops.absent("ann")).put("bob", kind())
    await kv.put("users/ann", '{"age": "old"}')
    with pytest.raises(InvalidValue, match=r"age.*'ann'") as caught:
        await users.get("ann")
    assert caught.value.key == b"ann"


def test_containers_and_mixed_classes_survive_a_round_trip():
    mixed = dataclasses.make_dataclass("Mixed", [("model", Model), ("path", Path)])
    for kind, value in (list[Model], [Model(age=1)]), (dict[str, int], {"a": 1}), (mixed, mixed(Model(), Path("a"))):
        assert to_codec(kind).decode(to_codec(kind).encode(value)) == value
    assert to_codec(dict[str, object]).encode({"a": [1]}) == b'{"a":[1]}'
    with pytest.raises(TypeError, match="got Lock"):
        to_codec(Lock)


def test_a_masked_secret_is_not_stored():
    kind = pydantic.create_model("Login", password=(pydantic.SecretStr, ...))
    with pytest.raises(BadRequest, match="asterisks"):
        to_codec(kind).encode(kind(password="hunter2"))


@pytest.mark.parametrize("codec", [JSON, to_codec(Plain), to_codec(Model)])
@pytest.mark.parametrize("data", [b"", b"{", b'"\xff"', b"[" * 10**5, b"1" * 10**4], ids=range(5))
def test_undecodable_data_raises_invalid_value(codec, data):
    with pytest.raises(InvalidValue) as caught:
        codec.decode(data)
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)  # noqa: S301 - the test made it


async def test_a_typed_watch_starts_when_it_is_entered_and_passes_a_bad_value(kv):
    users = kv.typed(Plain)
    async with users.watch("a") as events, users.watch_key("a") as one:
        await kv.put("ab", "nonsense")
        await users.put("a", Plain(1))
        with pytest.raises(InvalidValue):
            await events.next()
        assert (await anext(events)).value == (await one.next()).value == Plain(1)
        with pytest.raises(TimeoutError, match="no change"):
            await events.next(0.01)
    assert [event async for event in events] == []
    values = users.observe("a")
    assert await anext(values) == Plain(1)
    await users.delete("a")
    assert await anext(values) is None
    await values.aclose()


ORDERS = {
    "scope, type, cache": lambda cache, kv: cache(kv.scoped("users/").typed(Plain)),
    "type, scope, cache": lambda cache, kv: cache(kv.typed(Plain).scoped("users/")),
    "scope, cache, type": lambda cache, kv: cache(kv.scoped("users/")).typed(Plain),
    "type, cache, scope": lambda cache, kv: cache(kv.typed(Plain), "us").scoped("users/"),
    "cache, scope, type": lambda cache, kv: cache(kv).scoped("use").scoped("rs/").typed(Plain),
    "cache, type, scope": lambda cache, kv: cache(kv, "users/a").typed(Plain).scoped("users/"),
}


@pytest.mark.parametrize("combine", ORDERS.values(), ids=ORDERS.keys())
@in_thread
def test_every_order_gives_the_same_cache(node, combine):
    with sync.connect(node.endpoint) as kv, combine(sync.Cache, kv) as cache:
        changes = cache.changes()
        with sync.Lock(kv, "users/ann"):
            revision = kv.put_many({"user": "other", "users/ann": '{"age": 3}'}).revision
            assert dict(cache.refreshed().items()) == {b"ann": TypedEntry(b"ann", Plain(3), revision)}
            assert (cache["ann"].value, list(cache), len(cache), cache.get("bob")) == (Plain(3), [b"ann"], 1, None)
        assert next(changes)[:2] == (b"ann", Plain(3))


async def test_a_bad_value_spoils_only_its_own_key_in_a_cache(kv):
    await kv.put_many({"a/bad": "{", "a/good": "{}"})
    async with Cache(kv, "a/") as raw:
        cache = raw.typed(Plain)
        assert "a/bad" in cache
        assert (cache["a/good"].value, raw["a/bad"].value) == (Plain(), b"{")
        with pytest.raises(InvalidValue, match="a/bad"):
            cache.get("a/bad")
        with pytest.raises(BadRequest, match="has no keys that begin with b'b/'"):
            raw.scoped("b/")


@in_thread
def test_a_blocking_typed_watch(node):
    with sync.connect(node.endpoint) as kv:
        users = kv.typed(Model).scoped("users/")
        with users.watch() as events:
            users.put("ann", Model(age=1))
            assert next(events)[:2] == (b"ann", Model(age=1))
        assert list(events) == []
        assert next(users.observe("ann")) == Model(age=1)


async def test_a_view_of_a_cache_has_relative_keys_and_leaves_the_cache_as_it_is(kv):
    await kv.put_many({"a/x": "{}", "b/y": "{}"})
    async with Cache(kv) as cache, Lock(kv, "a/x"):
        view, typed = (await cache.refreshed()).scoped("a/"), cache.typed(Plain)
        assert (view["x"].key, "y" in view, "b/y" in view, len(view)) == (b"x", False, False, 2)
        assert [key for key, entry in view.items() if entry.key != key] == []
        assert ([entry.value for entry in typed.values()], len(typed)) == ([Plain()] * 2, 2)
        assert (cache["a/x"].value, len(cache)) == (b"{}", 3)

"""A typed view passes every option on, skips the keys of recipes, and names the key of a bad value."""

from __future__ import annotations

import dataclasses
from unittest.mock import AsyncMock, MagicMock, call

import pydantic
import pytest

from paxoskv import JSON, BadRequest, InvalidValue
from paxoskv.client.typed.codecs import to_codec
from paxoskv.client.typed.data_keys import is_of_recipe
from paxoskv.client.typed.views import TypedStore

pytestmark = pytest.mark.core

WRITING = {"lease": 7, "ttl_s": 9}
WATCHING = {"revision": 7, "after": "event", "previous": True}
CALLS = [
    (call.get("k", consistency="stale"), call.get("k", consistency="stale")),
    (call.get_many(["k"], consistency="stale"), call.get_many(["k"], consistency="stale")),
    (
        call.put("k", [1], keep_lease="a", if_absent="b", if_present="c", **WRITING),
        call.put("k", b"[1]", keep_lease="a", if_absent="b", if_present="c", **WRITING),
    ),
    (call.put_many([("k", [1])], **WRITING), call.put_many([("k", b"[1]")], **WRITING)),
    (
        call.cas("k", [1], absent="a", revision=7, keep_lease="b", ttl_s=9),
        call.cas("k", b"[1]", absent="a", revision=7, keep_lease="b", ttl_s=9),
    ),
    (call.watch("k", **WATCHING), call.watch("k", **WATCHING)),
    (call.watch_key("k", **WATCHING), call.watch_key("k", **WATCHING)),
    (call.with_timeout(7), call.with_timeout(7)),
    (call.guarded("a", "b"), call.guarded("a", "b")),
]


@pytest.mark.parametrize(("given", "passed"), CALLS, ids=[given[0] for given, _ in CALLS])
async def test_every_option_reaches_the_store(given, passed):
    store, (name, arguments, named) = MagicMock(), given
    is_write_or_read = not name.startswith(("watch", "with", "guarded"))
    if is_write_or_read:
        store.attach_mock(AsyncMock(return_value=MagicMock(entry=None, entries={})), name)
    result = getattr(TypedStore(store, store, JSON), name)(*arguments, **named)
    if is_write_or_read:
        await result
    assert store.method_calls == [passed]


KINDS = ("barrier", "election", "job", "job.done", "lock", "partitioner", "queue", "rate", "rwlock", "semaphore")


@pytest.mark.parametrize("kind", KINDS)
async def test_the_keys_of_a_recipe_are_data_only_for_a_reader_that_names_their_directory(kv, kind):
    def is_shown(scope, prefix):
        return not is_of_recipe(kv.scoped(scope), prefix, f"a/.{kind}/1".removeprefix(scope).encode())

    assert not any(is_shown(*where) for where in [("", None), ("", "a/."), ("a/", ""), ("a", f"/.{kind[:-1]}")])
    assert all(is_shown(*where) for where in [("", f"a/.{kind}"), ("a/", f".{kind}/"), (f"a/.{kind}/", None)])
    assert not any(is_of_recipe(kv, None, key.encode()) for key in (f"a/.{kind}", f"a.{kind}/1", f"a/.{kind}s/1"))


async def test_a_key_that_is_named_after_its_lease_is_json_only_with_a_value(kv):
    lease, view = await kv.grant(600, id=0xABC), kv.scoped("a/").typed(JSON)
    await kv.put("a/abc", "", lease=lease)
    assert [pair async for pair in view.scan()] == []
    await view.put("abc", 1, lease=lease)
    assert [pair async for pair in view.scan()] == [(b"abc", 1)]


async def test_a_typed_watch_skips_recipes_within_its_timeout_and_tells_its_revision(kv):
    async with kv.typed(JSON).watch() as events:
        await kv.put("a/.lock/1", "")
        with pytest.raises(TimeoutError):
            await events.next(0.1)
        revision = (await kv.put("a", "1")).revision
        await kv.delete("a")
        assert [(one.value, one.revision) for one in (await events.next(), await anext(events))] == [
            (1, revision),
            (None, revision + 1),
        ]
        assert events.revision == revision + 1


@pytest.mark.parametrize("data", [b"{", b'"\xff"'])
async def test_a_bad_value_raises_a_value_error_with_its_key(kv, data):
    await kv.put("bad", data)
    with pytest.raises(ValueError, match="in the value of the key 'bad'") as caught:
        await kv.typed(JSON).get("bad")
    assert (isinstance(caught.value, InvalidValue), caught.value.key) == (True, b"bad")


class Login(pydantic.BaseModel):
    user: str = pydantic.Field(alias="user-name")
    pin: int = 0

    @pydantic.computed_field
    @property
    def greeting(self) -> str:
        return "hello"


def test_a_model_is_stored_by_its_aliases_and_an_error_does_not_quote_its_input():
    codec = to_codec(Login)
    assert codec.encode(Login(**{"user-name": "*" * 10})) == b'{"user-name":"**********","pin":0}'
    with pytest.raises(InvalidValue, match=r"^user-name: Field required; pin: ") as caught:
        codec.decode(b'{"pin": "hunter2"}')
    assert "hunter2" not in str(caught.value)


def test_a_dict_may_stand_for_a_class_and_json_has_no_nan():
    assert to_codec(dataclasses.make_dataclass("One", [("age", int)])).encode({"age": 1}) == b'{"age":1}'
    assert JSON.encode({"b": "é", "a": 1}) == '{"b":"é","a":1}'.encode()
    for codec, value in (JSON, float("nan")), (JSON, {1}), (to_codec(list[int]), [object()]):
        with pytest.raises(BadRequest):
            codec.encode(value)

"""Live settings, with each kind of class."""

import asyncio
import dataclasses
import subprocess
import sys
from contextlib import aclosing
from typing import Any

import msgspec
import pydantic
import pytest

from paxoskv import InvalidValue, PermissionDenied, Unavailable, aio, sync
from paxoskv.aio import Lock, Settings
from paxoskv.net import protocol
from tests.client.fake import hold, refuse, serve
from tests.support import eventually
from tests.virtual_time import in_thread

PATIENCE_S = 30


def check_order(settings):
    if settings.low > settings.high:
        raise ValueError("low is above high")
    return settings


@dataclasses.dataclass(frozen=True)
class Plain:
    name: str = "app"
    low: int = 1
    high: int = 10

    __post_init__ = check_order


class Struct(msgspec.Struct):
    name: str = "app"
    low: int = 1
    high: int = 10

    __post_init__ = check_order


class Model(pydantic.BaseModel, strict=True, extra="forbid"):
    name: str = "app"
    low: int = 1
    high: int = 10

    _check = pydantic.model_validator(mode="after")(check_order)


each_kind = pytest.mark.parametrize("kind", [Plain, Struct, Model])


@each_kind
async def test_keys_replace_defaults_and_reading_sends_nothing(kv, node, kind):
    await kv.put("config/low", "2")
    async with Settings(kv, "config", kind) as settings:
        sent = len(node.payloads)
        assert settings.current == kind(low=2)
        assert len(node.payloads) == sent
        await kv.put("config/name", "12345")
        await kv.delete("config/low")
        assert await settings.refreshed() == kind(name="12345")
    with pytest.raises(RuntimeError, match="the settings object is closed"):
        _ = settings.current


@each_kind
async def test_a_transaction_is_one_change(kv, kind, caplog):
    async with Settings(kv, "config/", kind) as settings:
        changes = settings.changes()
        await kv.put_many({"config/low": "20", "config/high": "30"})
        assert await anext(changes) == kind(low=20, high=30)
        await changes.aclose()
    assert caplog.messages == []


@each_kind
@pytest.mark.parametrize("value", ["many", b"\xff", "11"])
async def test_an_invalid_value_holds_back_only_its_own_change(kv, kind, value, caplog):
    await kv.put("config/low", "2")
    async with Settings(kv, "config/", kind) as settings:
        await kv.put_many({"config/low": value, "config/name": "new"})
        assert await settings.refreshed() == kind(low=2)
        await kv.put("config/name", "newer")
        assert await settings.refreshed() == kind(name="newer", low=2)
        assert isinstance(settings.error, InvalidValue)
        assert settings.error.key == b"config/low"
        assert caplog.messages == [
            f"{settings.error}. Held back: {held}" for held in ("'config/low', 'config/name'", "'config/low'")
        ]
        await kv.put("config/low", "3")
        assert await settings.refreshed() == kind(name="newer", low=3)
        assert settings.error is None


@each_kind
@pytest.mark.parametrize("value", ["many", "11"])
async def test_a_new_replica_takes_the_last_good_value_while_the_history_has_it(kv, kind, value):
    await kv.put_many({"config/name": "kept", "config/low": "2"})
    mistyped = await kv.put("config/low", value)
    async with Settings(kv, "config/", kind) as settings:
        assert (settings.current, settings.error.key) == (kind(name="kept", low=2), b"config/low")
    await kv.compact(mistyped.revision)
    with pytest.raises(InvalidValue, match=r"'config/low'.* correct or delete the key"):
        await Settings(kv, "config/", kind, begin_with_defaults=True).open()
    assert await Settings(kv, "config/", kind).update(low=3) == kind(name="kept", low=3)


@each_kind
@pytest.mark.parametrize("value", ["many", "11"])
async def test_a_key_that_never_had_a_good_value_does_not_take_its_default(kv, kind, value):
    await kv.put("config/name", "kept")
    await kv.put("config/low", value)
    with pytest.raises(InvalidValue, match="The history has no good value") as caught:
        await Settings(kv, "config/", kind).open()
    assert caught.value.key == b"config/low"


@in_thread
def test_a_new_blocking_replica_has_the_last_good_value_or_does_not_open(node):
    with sync.connect(node.endpoint) as kv:
        kv.put("config/low", "2")
        mistyped = kv.put("config/low", "3o")
        with sync.Settings(kv, "config/", Plain) as settings:
            assert settings.current == Plain(low=2)
        kv.compact(mistyped.revision)
        with pytest.raises(InvalidValue, match="config/low"):
            sync.Settings(kv, "config/", Plain).open()


async def test_a_field_without_a_default_needs_a_value(kv):
    kind = dataclasses.make_dataclass("Needy", [("url", str)])
    with pytest.raises(InvalidValue, match="url"):
        await Settings(kv, "config/", kind).open()
    await kv.put("config/url", "here")
    async with Settings(kv, "config/", kind) as settings:
        await kv.delete("config/url")
        assert (await settings.refreshed()).url == "here"


async def test_other_keys_do_not_renew_a_default(kv):
    kind = dataclasses.make_dataclass("Stamped", [("stamp", Any, dataclasses.field(default_factory=object))])
    async with Settings(kv, "config/", kind) as settings:
        before = settings.current
        await kv.put("config/other", "x")
        assert await settings.refreshed() is before


async def test_only_new_settings_end_a_wait(kv, caplog):
    async with Settings(kv, "config/", Plain) as settings:
        before = settings.current
        waiting = asyncio.create_task(settings.changed())
        async with Lock(kv, "config/editing"):
            for key, value in ("low", "1"), ("low", "many"), ("lwo", "2"), ("low", "1"):
                await kv.put(f"config/{key}", value)
        with pytest.raises(TimeoutError, match="did not change"):
            await settings.changed(await settings.refreshed(), timeout_s=0.01)
        await kv.put("config/low", "2")
        assert await waiting == await settings.changed(before, timeout_s=0) == Plain(low=2)
    assert [line for line in caplog.messages if "ignored" in line] == [
        "the key 'config/lwo' is ignored: Plain has no such field"
    ]


async def test_settings_can_begin_with_their_defaults_during_an_outage(kv, node):
    await kv.put("config/low", "2")
    await node.stop()
    async with aio.connect(node.endpoint, timeout_s=0.2, wait=False) as late:
        with pytest.raises(Unavailable):
            await Settings(late, "config/", Plain).open()
        async with Settings(late, "config/", Plain, begin_with_defaults=True) as settings:
            assert (settings.current, settings.revision) == (Plain(), 0)
            assert "the defaults are used" in str(settings.error)
            await node.start()
            await eventually(lambda: settings.current == Plain(low=2), PATIENCE_S)
            assert settings.error is None


@pytest.mark.parametrize("begin_with_defaults", [False, True])
async def test_settings_begin_with_the_copy_of_a_node_without_a_quorum(kv, monkeypatch, begin_with_defaults):
    async def only_stale(**arguments):
        if arguments["consistency"] != "stale":
            raise Unavailable("no quorum")
        return await read(**arguments)

    await kv.put("config/low", "2")
    read = type(kv).range.__get__(kv)
    with monkeypatch.context() as patch:
        patch.setattr(type(kv.scoped("")), "range", lambda _, **arguments: only_stale(**arguments))
        settings = await Settings(kv.scoped(""), "config/", Plain, begin_with_defaults=begin_with_defaults).open()
        assert settings.current == Plain(low=2)
        assert "one node's copy of revision 1" in str(settings.error)
    await eventually(lambda: settings.error is None, PATIENCE_S)
    await settings.close()


async def test_the_copy_is_read_within_the_timeout_and_not_after_it(kv, monkeypatch):
    async def fail_after_the_copy(_, **arguments):
        if arguments["consistency"] == "stale":
            is_asked.set()
            return await read(**arguments)
        await is_asked.wait()
        raise Unavailable("no quorum")

    await kv.put("config/low", "2")
    read, is_asked, hurried = kv.range, asyncio.Event(), kv.with_timeout(0.1)
    monkeypatch.setattr(type(hurried), "range", fail_after_the_copy)
    async with Settings(hurried, "config/", Plain) as settings:
        assert settings.current == Plain(low=2)


async def test_a_change_that_equality_overlooks_arrives(kv):
    async with Settings(kv, "config/", dataclasses.make_dataclass("One", [("x", int | bool, 1)])) as settings:
        await kv.put("config/x", "true")
        assert (await settings.refreshed()).x is True


async def test_a_required_field_can_begin_with_defaults_only_while_a_node_answers(kv, node):
    kind = dataclasses.make_dataclass("Needy", [("url", str)])
    assert await Settings(kv, "config/", kind).update(url="here") == kind("here")
    async with Settings(kv, "config/", kind, begin_with_defaults=True) as settings:
        assert (settings.current, settings.error) == (kind("here"), None)
    await node.stop()
    with pytest.raises(Unavailable):
        await Settings(kv, "config/", kind, begin_with_defaults=True).open()


@each_kind
async def test_an_update_is_one_revision_or_is_refused(kv, kind):
    async with Settings(kv, "config/", kind) as settings:
        assert await settings.update(low=20, high=30) == settings.current == kind(low=20, high=30)
        for wrong in {"low": "many"}, {"low": 31}, {"name": 5}, {"name": None}, {"name": "new", "high": object()}:
            with pytest.raises(InvalidValue, match="Nothing was written"):
                await settings.update(**wrong)
        with pytest.raises(TypeError, match="has no field 'lwo'"):
            await settings.update(lwo=1)
        assert (await kv.sync()).revision == 1
        await kv.put("config/high", "many")
        assert await settings.update(name="still") == settings.current == kind(name="still", low=20, high=30)


async def test_concurrent_updates_cannot_store_an_invalid_combination(kv, other):
    one, two = Settings(kv, "config/", Plain), Settings(other, "config/", Plain)
    results = await asyncio.gather(one.update(low=8), two.update(high=5), return_exceptions=True)
    assert sorted(type(result).__name__ for result in results) == ["InvalidValue", "Plain"]


async def test_an_update_replaces_a_large_folder_and_spares_unknown_keys(kv):
    kind = msgspec.defstruct("Two", [("flags", dict[str, bool], {}), ("part", Plain, Plain())])
    await kv.put_all({f"config/flags/{number}": "on" for number in range(300)})
    await kv.put_many({"config/part/low": "2", "config/part/newer": "x"})
    async with Settings(kv, "config/", kind) as settings:
        await settings.update(flags={"a": False}, part=Plain(high=5))
        assert settings.current == kind({"a": False}, Plain(high=5))
    assert [entry.key async for entry in kv.scan("config/")] == [b"config/flags", b"config/part", b"config/part/newer"]


@each_kind
@pytest.mark.parametrize("wrong", ["15", "3O"])
async def test_a_new_replica_has_the_valid_changes_that_came_after_a_bad_one(kv, kind, wrong):
    """The defaults of `low` and `high` would pass without `low`, which is not at fault."""
    await kv.put_many({"config/low": "20", "config/high": "30"})
    await kv.put("config/high", wrong)
    await kv.put("config/low", "19")
    async with Settings(kv, "config/", kind) as settings:
        assert (settings.current, settings.error.key) == (kind(low=19, high=30), b"config/high")


@each_kind
async def test_without_a_history_a_new_replica_names_the_single_key_that_is_at_fault(kv, kind):
    await kv.put("config/low", "11")
    await kv.compact((await kv.put("config/name", "kept")).revision)
    with pytest.raises(InvalidValue) as caught:
        await Settings(kv, "config/", kind).open()
    assert caught.value.key == b"config/low"
    await kv.put_many({"config/low": "8", "config/high": "5"})
    await kv.compact((await kv.put("config/name", "kept")).revision)
    with pytest.raises(InvalidValue, match="low is above high"):
        await Settings(kv, "config/", kind).open()


@each_kind
async def test_without_a_history_the_newest_of_two_suspects_is_not_blamed(kv, kind):
    """Running replicas hold back `high` and use `low`. The check passes without either."""
    await kv.put("config/low", "8")
    await kv.put("config/high", "5")
    await kv.put("config/low", "7")
    await kv.compact((await kv.put("config/name", "kept")).revision)
    with pytest.raises(InvalidValue, match="low is above high"):
        await Settings(kv, "config/", kind).open()


async def test_settings_outlast_a_loss_of_permission(kv, node):
    async with Settings(kv, "config/", Plain) as settings:
        node.always |= dict.fromkeys(["watch", "range"], refuse(protocol.DENIED))
        node.cut()
        await eventually(lambda: isinstance(settings.error, PermissionDenied), PATIENCE_S)
        await kv.put("config/low", "2")
        assert settings.current == Plain()
        with pytest.raises(PermissionDenied):
            await settings.refreshed()
        node.always.clear()
        assert await settings.changed(timeout_s=PATIENCE_S) == Plain(low=2)
        assert settings.error is None


@in_thread
def test_the_blocking_form(node):
    with sync.connect(node.endpoint) as kv:
        settings = sync.Settings(kv.scoped("app/"), "config/", Model).open()
        before, changes = settings.current, settings.changes()
        kv.put("app/config/low", "2")
        assert settings.changed(before, timeout_s=PATIENCE_S) == next(changes) == Model(low=2)
        kv.put("app/config/low", "many")
        assert settings.refreshed() == Model(low=2)
        assert settings.error.key == b"config/low"
        assert settings.update(low=3) == settings.current == Model(low=3)


@in_thread
def test_a_blocking_client_runs_the_checks_of_a_class_beside_the_thread_of_leases(node):
    loops = []
    kind = dataclasses.make_dataclass(
        "One", [("field", int, 0)], namespace={"__post_init__": lambda _: loops.append(asyncio._get_running_loop())}
    )
    with sync.connect(node.endpoint) as kv:
        kv.put("config/field", "2")
        kv.put("config/field", "many")
        with sync.Settings(kv, "config/", kind) as settings:
            assert settings.update(field=1).field == 1
    assert set(loops) == {None}


@pytest.mark.parametrize("kind", [dict, Plain(), None])
def test_another_kind_of_class_is_refused(kind):
    with pytest.raises(TypeError, match="a dataclass, a msgspec struct or a pydantic model"):
        Settings(aio.connect("a:1"), "config/", kind)


@pytest.mark.real_time
def test_pydantic_is_not_needed():
    program = (
        "import dataclasses, sys; sys.modules['pydantic'] = None; import paxoskv;"
        "kind = dataclasses.make_dataclass('One', [('field', int)]); kv = paxoskv.sync.connect('a:1');"
        "paxoskv.sync.Settings(kv, 'config/', kind); kv.typed(kind)"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize(("prefix", "key"), [("app", "app/low"), ("app.", "app.low"), ("", "low"), ("é", "é/low")])
async def test_only_a_prefix_that_ends_in_a_word_gets_a_slash(kv, prefix, key):
    await Settings(kv, prefix, Plain).update(low=2)
    assert [entry.key.decode() async for entry in kv.scan("")] == [key]


async def test_a_new_replica_replays_the_history_only_up_to_its_own_revision(kv, node):
    """`high` is mended during the replay. Until the replica sees that, it has to blame the key."""
    await kv.put_many({"config/low": "8", "config/high": "12"})
    await kv.put("config/high", "5")
    await kv.put("config/low", "7")
    node.plan["watch"] += [hold, hold]
    opening = asyncio.create_task(Settings(kv, "config/", Plain).open())
    await eventually(lambda: node.held, PATIENCE_S)
    await kv.put("config/high", "9")
    node.release()
    settings = await opening
    assert (settings.current, settings.error.key) == (Plain(low=7, high=12), b"config/high")
    await settings.close()


async def test_a_history_that_does_not_arrive_delays_the_start_for_one_timeout(kv, node):
    await kv.put("config/low", "2")
    await kv.put("config/low", "many")
    node.always["watch"] = hold
    with pytest.raises(InvalidValue, match="config/low"):
        await asyncio.wait_for(Settings(kv, "config/", Plain).open(), kv._timeout_s + 1)


async def test_settings_that_began_with_defaults_keep_them_if_the_keys_contradict_each_other(kv, node):
    await kv.compact((await kv.put_many({"config/low": "8", "config/high": "5"})).revision)
    node.always["range"] = refuse(protocol.UNAVAILABLE)
    async with Settings(kv.with_timeout(0.2), "config/", Plain, begin_with_defaults=True) as settings:
        before = settings.current
        node.always.clear()
        assert await settings.refreshed() is before
        assert "low is above high" in str(settings.error)


@pytest.mark.parametrize("value", [None, "many"], ids=["an empty node", "an invalid value"])
async def test_an_empty_node_is_no_copy_and_a_fault_in_a_copy_is_named(kv, node, value):
    def only_stale(connection, request):
        (serve if request[2] == protocol.STALE else refuse(protocol.UNAVAILABLE))(connection, request)

    node.always["range"] = only_stale
    settings = Settings(kv.with_timeout(0.2), "config/", Plain)
    if value is None:
        with pytest.raises(Unavailable):
            await settings.open()
        return
    await kv.put("config/low", value)
    with pytest.raises(Unavailable, match=r"copy cannot be used: .*rejects the value of 'config/low'"):
        await Settings(kv.with_timeout(0.2), "config/", Plain, begin_with_defaults=True).open()


async def test_faults_and_ignored_keys_are_logged_once_and_only_the_first_are_named(kv, caplog):
    kind = msgspec.defstruct("Many", [("sizes", dict[str, int], {}), ("part", Plain, Plain())])
    async with Settings(kv, "config/", kind) as settings:
        await kv.put_many({f"config/sizes/{name}": "many" for name in "abcdefghijkl"})
        for key, value in (b"\xff", "1"), (b"\xff", "2"), (b"part", "{}"), (b"part", '{"lwo": 1}'):
            await kv.put(b"config/" + key, value)
        await settings.refreshed()
    fault, unknown, inner = caplog.messages
    assert (fault.count("sizes/j"), "sizes/k" in fault, "and 2 more." in fault) == (2, False, True)
    assert ("is ignored" in unknown, "has the name 'lwo'" in inner) == (True, True)


async def test_an_update_returns_although_its_change_does_not_arrive(kv, node):
    node.always["watch"] = hold
    async with Settings(kv, "config/", Plain) as settings:
        assert await asyncio.wait_for(settings.update(low=2), PATIENCE_S) == Plain(low=2)
        assert settings.current == Plain()


async def test_an_update_is_checked_with_the_last_good_values_and_never_with_defaults(kv):
    await kv.put_many({"config/low": "20", "config/high": "30"})
    async with Settings(kv, "config/", Plain) as settings:
        await kv.put("config/high", "many")
        assert await settings.update(low=25) == Plain(low=25, high=30)
    assert await settings.update(low=26) == Plain(low=26, high=30)
    await kv.compact((await kv.sync()).revision)
    with pytest.raises(InvalidValue, match=r"'config/high'.*Nothing was written"):
        await settings.update(low=2)


async def test_a_refusal_is_logged_once_and_wakes_a_wait_for_fresh_settings(kv, node, caplog):
    node.always["watch"] = hold
    async with Settings(kv, "config/", Plain) as settings:
        await kv.put("config/low", "2")
        refreshing = asyncio.create_task(settings.refreshed())
        await asyncio.sleep(0.1)
        node.always |= dict.fromkeys(["watch", "range"], refuse(protocol.DENIED))
        node.cut()
        with pytest.raises(PermissionDenied):
            await asyncio.wait_for(refreshing, PATIENCE_S)
        await asyncio.sleep(3.5)
    assert caplog.text.count("the last good settings stay in use") == 1


async def test_a_slow_reader_gets_the_newest_settings_once_and_a_timeout_is_no_earlier_value(kv):
    async with Settings(kv, "config/", Plain) as settings, aclosing(settings.changes()) as changes:
        for low in (2, 3):
            await settings.update(low=low)
        assert await anext(changes) == Plain(low=3)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(changes), 0.1)
        with pytest.raises(TypeError, match="since must be"):
            await settings.changed(5)

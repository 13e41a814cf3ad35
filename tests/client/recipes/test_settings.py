"""Live settings, with each kind of class."""

import asyncio
import dataclasses
import datetime
import enum
import subprocess
import sys
from pathlib import Path
from typing import Annotated, Any

import msgspec
import pydantic
import pytest
from hypothesis import given, settings as budget, strategies as st

from paxoskv import InvalidValue, PermissionDenied, Unavailable, client, sync
from paxoskv.client import Lock, Settings
from paxoskv.client.recipes.fields import BadField, fields_of
from paxoskv.net import protocol
from tests.client.fake import refuse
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
    with pytest.raises(RuntimeError, match="closed"):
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
@pytest.mark.parametrize(("value", "key"), [("many", b"config/low"), (b"\xff", b"config/low"), ("11", None)])
async def test_an_invalid_value_leaves_the_last_good_settings(kv, kind, value, key, caplog):
    await kv.put("config/low", "2")
    async with Settings(kv, "config/", kind) as settings:
        await kv.put_many({"config/low": value, "config/name": "new"})
        await kv.put("config/name", "newer")
        assert await settings.refreshed() == kind(low=2)
        assert isinstance(settings.error, InvalidValue)
        assert settings.error.key == key
        assert caplog.messages == [f"{settings.error}; the last good settings stay in use"]
        await kv.put("config/low", "3")
        assert await settings.refreshed() == kind(name="newer", low=3)
        assert settings.error is None


@each_kind
@pytest.mark.parametrize("value", ["many", "11"])
async def test_a_program_starts_with_the_default_for_an_invalid_value(kv, kind, value):
    await kv.put("config/name", "kept")
    await kv.put("config/low", value)
    async with Settings(kv, "config/", kind) as settings:
        assert settings.current == kind(name="kept")
        assert "low" in str(settings.error)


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
    async with client.connect(node.endpoint, timeout_s=0.2, wait=False) as late:
        with pytest.raises(Unavailable):
            await Settings(late, "config/", Plain).open()
        async with Settings(late, "config/", Plain, begin_with_defaults=True) as settings:
            assert (settings.current, settings.revision) == (Plain(), 0)
            await node.start()
            await eventually(lambda: settings.current == Plain(low=2), PATIENCE_S)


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


class Colour(enum.Enum):
    RED = "red"


VALUES = [
    (str, b'"quoted" ', '"quoted" '),
    (str | None, b"null", "null"),
    (int | None, b"null", None),
    (int, b"5\n", 5),
    (float, b"5", 5.0),
    (bool, b"true", True),
    (bool, b"False", False),
    (bytes, b"\xff1", b"\xff1"),
    (Colour, b"red", Colour.RED),
    (Path, b"2024", Path("2024")),
    (datetime.date, b"2030-01-02", datetime.date(2030, 1, 2)),
    (datetime.timedelta, b"90", datetime.timedelta(seconds=90)),
    (tuple[str, ...], b'["a"]', ("a",)),
    (dict[int, bool], b'{"1": true}', {1: True}),
    (Plain, b'{"low": 2}', Plain(low=2)),
    (Model, b'{"low": 2}', Model(low=2)),
]
MAKERS = [
    lambda annotation: dataclasses.make_dataclass("One", [("field", annotation)]),
    lambda annotation: msgspec.defstruct("One", [("field", annotation)]),
    lambda annotation: pydantic.create_model("One", field=(annotation, ...)),
]


@pytest.mark.parametrize("make", MAKERS)
def test_values_are_read_as_a_person_would_type_them(make):
    read = [fields_of(make(annotation)).build({"field": raw}).field for annotation, raw, _ in VALUES]
    assert read == [expected for *_, expected in VALUES]


@pytest.mark.parametrize("make", MAKERS)
def test_any_bytes_give_settings_or_name_the_field(make):
    all_fields = [fields_of(make(annotation)) for annotation, *_ in VALUES]

    @budget(max_examples=40, deadline=None)
    @given(st.binary() | st.text('[]{}",:019e.-truenl').map(str.encode) | st.just(b"[" * 10**5))
    def build(raw):
        for fields in all_fields:
            try:
                fields.build({"field": raw})
            except BadField as error:
                assert error.field == "field"  # noqa: PT017 - success is as good

    build()


def test_aliases_constraints_and_secrets():
    class Renamed(msgspec.Struct, rename="kebab"):
        max_size: Annotated[int, msgspec.Meta(gt=0)] = 1

    class Aliased(pydantic.BaseModel):
        password: pydantic.SecretStr = pydantic.Field(alias="db-password", min_length=5)

    with pytest.raises(BadField, match=">= 1"):
        fields_of(Renamed).build({"max-size": b"0"})
    assert fields_of(Aliased).build({"db-password": b"12345"}).password.get_secret_value() == "12345"
    with pytest.raises(BadField, match="db-password") as caught:
        fields_of(Aliased).build({"db-password": b"9876"})
    assert "9876" not in str(caught.value)


@pytest.mark.parametrize("kind", [dict, Plain(), None])
def test_another_kind_of_class_is_refused(kind):
    with pytest.raises(TypeError, match="a dataclass, a msgspec struct or a pydantic model"):
        Settings(client.connect("a:1"), "config/", kind)


@pytest.mark.real_time
def test_pydantic_is_not_needed():
    program = (
        "import dataclasses, sys; sys.modules['pydantic'] = None; import paxoskv;"
        "kind = dataclasses.make_dataclass('One', [('field', int)]); kv = paxoskv.sync.connect('a:1');"
        "paxoskv.sync.Settings(kv, 'config/', kind); kv.typed(kind)"
    )
    subprocess.run([sys.executable, "-c", program], check=True)

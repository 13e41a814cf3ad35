"""A bad value in a table harms no replica, and defaults do not change unnoticed."""

import dataclasses
import itertools
import json
import secrets
from typing import Literal, TypedDict

import pydantic
import pytest

from paxoskv import aio
from paxoskv.recipes.settings import key_layout
from paxoskv.recipes.settings.fields import Fields


def config_of(dataclass):
    @dataclass(frozen=True)
    class Pool:
        size: int = 5
        spare: int = 1

        def __post_init__(self):
            if self.size < 1:
                raise ValueError("the size is too small")

    @dataclass(frozen=True)
    class Db:
        port: int
        host: str = "localhost"
        pool: Pool | None = Pool(spare=2)

    @dataclass(frozen=True)
    class Config:
        db: Db = Db(1, "staging")
        limits: dict[str, int] = dataclasses.field(default_factory=dict)
        pools: tuple[Pool, ...] = ()

        def __post_init__(self):
            if self.db.port == 22:
                raise ValueError("the port is taken")

    return Config


KINDS = [config_of(dataclasses.dataclass), config_of(pydantic.dataclasses.dataclass)]
GOOD = {"db/port": 7, "db/host": "production", "db/pool/size": 8, "db/pool/spare": 9, "limits/a": 1, "limits/b": 2}


def tables(values):
    file = {}
    for key, value in values.items():
        *folders, name = key.split("/")
        table = file
        for folder in folders:
            table = table.setdefault(folder, {})
        table[name] = value
    return file


def encoded(values):
    return {key: (value if isinstance(value, str) else json.dumps(value)).encode() for key, value in values.items()}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("layout", [dict, tables, lambda values: {"@json": tables(values)}])
@pytest.mark.parametrize(
    "bad",
    [{"db/port": "x"}, {"db/port": 22}, {"db/pool/size": 0}, {"db/port": [], "db/pool/spare": "x", "limits/a": "x"}],
)
async def test_a_new_replica_has_the_last_good_values(kv, kind, layout, bad):
    await kv.scoped("web/").put_many(encoded(layout(GOOD)))
    async with aio.Settings(kv, "web/", kind) as running:
        before = running.current
        await kv.scoped("web/").put_many(encoded(layout(GOOD | bad)))
        async with aio.Settings(kv, "web/", kind) as new:
            assert new.current == before == Fields(kind).build(encoded(GOOD))
            assert all(key.rpartition("/")[2] in str(new.error) for key in bad)
            assert (await running.refreshed(), str(running.error)) == (before, str(new.error))
            assert (await new.update(pools=[{}])).db.host == new.current.db.host == "production"
            await kv.scoped("web/").put_many(encoded(layout(GOOD)))
            assert ((await new.refreshed()).db, new.error) == (before.db, None)


@pytest.mark.parametrize("kind", KINDS)
async def test_a_table_in_a_whole_file_changes_only_the_fields_that_it_names(kv, kind, caplog):
    await kv.put("web/@json", json.dumps({"db": {"pool": {"size": 3}}}))
    async with aio.Settings(kv, "web/", kind) as settings:
        assert dataclasses.asdict(settings.current.db) == {
            "port": 1,
            "host": "staging",
            "pool": {"size": 3, "spare": 2},
        }
        await kv.put("web/db/port", "2")
        assert ((await settings.refreshed()).db.port, settings.current.db.pool.size) == (2, 3)
        await kv.put("web/db", json.dumps({"port": 5}))
        assert (await settings.refreshed()).db.host == "localhost"
    assert not caplog.messages


@pytest.mark.parametrize("kind", KINDS)
def test_a_whole_file_gives_the_same_settings_as_a_key_for_each_value(kind):
    for count in range(len(GOOD) + 1):
        for values in map(dict, itertools.combinations(GOOD.items(), count)):
            assert whole(kind, tables(values)) == Fields(kind).build(encoded(values))
    assert whole(kind, {"db": {}}) == kind()


def whole(kind, file):
    return Fields(kind).build(key_layout.split(key_layout.WHOLE, json.dumps(file).encode()))


def holding(dataclass, kind, default):
    @dataclass
    class Config:
        db: kind = dataclasses.field(default_factory=default)

    return Config


@dataclasses.dataclass
class Server:
    host: str
    pool: int = 5
    limits: dict[str, int] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass
class File:
    path: str
    pool: int = 1


class Limits(TypedDict, total=False):
    a: int
    b: int


def production():
    return Server("production", 9, {"a": 1})


@pytest.mark.parametrize("dataclass", [dataclasses.dataclass, pydantic.dataclasses.dataclass])
@pytest.mark.parametrize(
    ("kind", "default", "table", "expected"),
    [
        (dict[str, int], lambda: {"a": 1}, {"b": 2}, {"b": 2}),
        (frozendict[str, int], lambda: frozendict(a=1), {}, frozendict()),
        (Limits, lambda: {"a": 1}, {"b": 2}, {"b": 2}),
        (dict[str, Server], lambda: {"a": production()}, {"a": {"host": "h"}}, {"a": Server("h")}),
        (Server, production, {"limits": {"b": 2}}, Server("production", 9, {"b": 2})),
        (Server | dict[str, int], lambda: {"a": 1}, {"b": 2}, {"b": 2}),
        (Server | dict[str, int], production, {"b": 2}, {"b": 2}),
        (Server | dict[str, int], lambda: {"a": 1}, {"pool": 2}, {"pool": 2}),
        (Server | dict[str, int], production, {"pool": 2}, Server("production", 2, {"a": 1})),
        (Server | None, production, None, None),
        (Server | None, lambda: None, {"host": "h"}, Server("h")),
        (File | Server, production, {"pool": 2, "newer": 0}, Server("production", 2, {"a": 1})),
        (Server | File, production, {"path": "p"}, File("p", 9)),
        (Server, lambda: 1 / 0, {"host": "h", "pool": 2, "limits": {}}, Server("h", 2)),
    ],
)
def test_only_a_table_for_a_class_keeps_parts_of_the_default(dataclass, kind, default, table, expected):
    assert whole(holding(dataclass, kind, default), {"db": table}).db == expected


def test_a_table_may_choose_another_class_that_forbids_the_fields_of_the_default():
    class Postgres(pydantic.BaseModel, extra="forbid"):
        type: Literal["postgres"] = "postgres"
        host: str = "localhost"
        schema_name: str = "public"

    class MySql(pydantic.BaseModel, extra="forbid"):
        type: Literal["mysql"] = "mysql"
        host: str = "localhost"

    class Config(pydantic.BaseModel):
        db: Postgres | MySql = Postgres(host="production", schema_name="web")

    assert whole(Config, {"db": {"type": "mysql"}}).db == MySql(host="production")


@pytest.mark.parametrize("dataclass", [dataclasses.dataclass, pydantic.dataclasses.dataclass])
def test_a_stray_name_of_another_class_does_not_take_the_default_away(dataclass):
    @dataclasses.dataclass
    class Disk:
        base: str

    kind = holding(dataclass, Server | Disk, production)
    assert Fields(kind).build({"db/base": b"old"}).db == production()
    by_keys = Fields(kind).build({"db/base": b"old", "db/host": b"h"})
    assert whole(kind, {"db": {"base": "old", "host": "h"}}).db == by_keys.db == Server("h", 9, {"a": 1})


def test_a_table_changes_what_the_environment_has_given(monkeypatch):
    settings = pytest.importorskip("pydantic_settings")

    class Config(settings.BaseSettings, env_prefix="PARTS_", env_nested_delimiter="__"):
        db: Server = production()

    monkeypatch.setenv("PARTS_DB__HOST", "outside")
    assert whole(Config, {"db": {"pool": 2}}).db == Fields(Config).build({"db/pool": b"2"}).db == Server("outside", 2)


def test_a_converted_or_mutable_result_of_a_factory_stays_the_same():
    class Config(pydantic.BaseModel):
        secret: pydantic.SecretStr = pydantic.Field(default_factory=secrets.token_hex, validate_default=True)
        salts: list[str] = pydantic.Field(default_factory=lambda: [secrets.token_hex()])
        size: int = 1

        @pydantic.model_validator(mode="before")
        @classmethod
        def without_empty(cls, values):
            return {name: value for name, value in values.items() if value != ""}

    fields = Fields(Config)
    first, second = fields.build({}), fields.build({"size": b"2"})
    assert (second.secret, second.salts, second.model_fields_set) == (first.secret, first.salts, {"size"})

"""A bad value in a table harms no replica, and defaults do not change unnoticed."""

import dataclasses
import json
import secrets

import pydantic
import pytest

from paxoskv import aio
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
async def test_a_table_that_changes_fields_without_naming_them_gets_a_warning(kv, kind, caplog):
    async with aio.Settings(kv, "web/", kind) as settings:
        for file in tables(GOOD), {"db": {"port": 2, "host": "a"}}, {"db": {"port": 2, "pool": {"size": 3}}}:
            await kv.put("web/@json", json.dumps(file))
            await settings.refreshed()
        assert settings.current.db.host == "localhost"
    [message] = caplog.messages
    assert "which changes 'db/host', 'db/pool/spare':" in message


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

"""Replicas that start at random moments, while valid and invalid values are written in every way."""

import dataclasses
import json
import os
import random
from contextlib import AsyncExitStack

import msgspec
import pydantic
import pytest

from paxoskv import InvalidValue, ops
from paxoskv.aio import Settings

SEEDS = range(300 if os.environ.get("PAXOSKV_LONG_TESTS") else 3)
DEFAULTS = {"name": "app", "on": True, "workers": 4, "low": 1, "high": 10, "db/pool": 5, "db/host": "local"}
TEXTS = {
    "name": {"a": "a", "7": "7", b"\xff": None},
    "on": {"off": False, "yes\n": True, "maybe": None},
    "workers": {"8": 8, "2": 2, "0": 0, "1O": None},
    "low": {"2": 2, "8": 8, "20": 20},
    "high": {"5": 5, "15": 15, "30": 30, "": None},
    "db/pool": {"9": 9, "7": 7, "many": None},
    "db/host": {"x": "x", "y": "y"},
}
"""What each text means, or None if its field cannot read it."""


def check(settings):
    if settings.workers < 1:
        raise ValueError("a worker is needed")
    if settings.low > settings.high:
        raise ValueError("low is above high")
    return settings


@dataclasses.dataclass(frozen=True)
class Database:
    pool: int = 1
    host: str = "local"


FIELDS = [(name, type(value), value) for name, value in DEFAULTS.items() if "/" not in name]
FIELDS.append(("db", Database, Database(pool=5)))
KINDS = {
    "dataclass": dataclasses.make_dataclass("Config", FIELDS, namespace={"__post_init__": check}),
    "struct": msgspec.defstruct("Config", FIELDS, namespace={"__post_init__": check}),
    "model": pydantic.create_model(
        "Config",
        __validators__={"check": pydantic.model_validator(mode="after")(check)},
        **{name: rest for name, *rest in FIELDS for rest in [tuple(rest)]},
    ),
}


def values_of(settings):
    return {key: getattr(settings.db if "/" in key else settings, key.removeprefix("db/")) for key in DEFAULTS}


def is_valid(values):
    return None not in values.values() and values["workers"] >= 1 and values["low"] <= values["high"]


async def write(kv, rng, writer, stored):
    """Make one change. Return its values, or nothing if it was refused."""
    texts = {key: rng.choice(list(TEXTS[key])) for key in rng.sample(list(TEXTS), rng.choice([1, 1, 1, 2, 3]))}
    values = {key: TEXTS[key][text] for key, text in texts.items()}
    way = rng.choice(["put", "put", "update", "delete", "mend"])
    if way == "update":
        is_allowed = is_valid(stored | values) or is_valid(values_of(writer.current) | values)
        try:
            await writer.update(**values)
        except InvalidValue:
            assert not is_allowed
            return {}
        assert is_allowed
        return values
    if way == "put":
        await kv.scoped("app/").put_many(texts)
        return values
    keys = [key for key, value in stored.items() if not value and value is not False] if way == "mend" else texts
    await kv.txn(then=[ops.delete(f"app/{key}") for key in keys])
    return {key: DEFAULTS[key] for key in keys if stored[key] != DEFAULTS[key]}


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
@pytest.mark.parametrize("seed", SEEDS)
async def test_replicas_agree_and_every_valid_change_arrives(kv, kind, seed):
    rng, stored = random.Random(seed), dict(DEFAULTS)
    await kv.put("other", "")  # A new replica blames a key by an earlier valid state, and cannot read revision 0.
    async with AsyncExitStack() as stack:
        replicas = [await stack.enter_async_context(Settings(kv, "app/", kind))]
        for _ in range(30):
            before = [values_of(replica.current) for replica in replicas]
            change = await write(kv, rng, rng.choice(replicas), stored)
            stored |= change
            for replica, had in zip(replicas, before, strict=True):
                has = values_of(await replica.refreshed())
                assert is_valid(has)
                assert (replica.error is None) == is_valid(stored)
                if is_valid(stored):
                    assert has == stored
                elif is_valid(had | change):
                    assert has | change == has, json.dumps([had, change])
                assert all(has[key] in (had[key], stored[key]) for key in has)
            if rng.random() < 0.3:
                await start_another(kv, kind, stack, replicas, stored)


async def start_another(kv, kind, stack, replicas, stored):
    oldest = replicas[0]
    try:
        new = await stack.enter_async_context(Settings(kv, "app/", kind))
    except InvalidValue as error:
        assert not is_valid(stored)
        assert str(oldest.error).startswith(str(error).partition(". The history has no good value")[0])  # noqa: PT017
        assert await keys_with_values(kv) - oldest._mirror.choice.used.keys()
        return
    replicas[1:] = [*replicas[1:][-2:], new]
    assert str(new.error) == str(oldest.error)
    assert values_of(new.current) == values_of(oldest.current)
    assert await keys_with_values(kv) <= new._mirror.choice.used.keys(), "a key with a value has its default"


async def keys_with_values(kv):
    return {entry.key.decode() async for entry in kv.scoped("app/").scan()}


async def test_changes_that_need_each_other_arrive_beside_a_bad_one(kv):
    def check_pair(settings):
        if settings.cert != settings.key or settings.workers < 1:
            raise ValueError("wrong")

    fields = [("cert", int, 1), ("key", int, 1), ("workers", int, 1)]
    kind = dataclasses.make_dataclass("Pair", fields, namespace={"__post_init__": check_pair})
    async with Settings(kv, "app/", kind) as settings:
        for key, value in ("workers", "0"), ("cert", "2"), ("key", "2"):
            await kv.put(f"app/{key}", value)
        assert await settings.refreshed() == kind(2, 2, 1)

"""A dict in which two keys become the same text in JSON is refused. Every other dict is stored as `json` writes it."""

import dataclasses
import enum
import json
from collections import Counter
from http import HTTPMethod
from random import Random
from typing import Any
from uuid import UUID

import pydantic
import pytest

from paxoskv import JSON, BadRequest, InvalidValue, aio
from paxoskv.client.typed.codecs import to_codec

pytestmark = pytest.mark.core

REMEDY = r"two keys of a dict become the same text.*`typed\(dict\[int, \.\.\.\]\)`"


class Level(enum.IntEnum):
    HIGH = 7


def vote(votes):
    return Counter(votes) + Counter([7])


async def test_a_second_vote_under_a_number_is_refused_and_the_advised_view_counts_it(kv):
    await kv.typed(JSON).update("poll", vote)
    with pytest.raises(BadRequest, match=REMEDY):
        await kv.typed(JSON).update("poll", vote)
    assert (await kv.get("poll")).value == b'{"7":1}'
    assert await kv.typed(dict[int, int]).update("poll", vote) == {7: 2}


@pytest.mark.parametrize("key", [7, -7, Level.HIGH, 0.5, 1e100, -1e-7, True, False, None])
@pytest.mark.parametrize(
    "wrap", [dict, frozendict, lambda one: [1, (one,)], lambda one: {"a": {}, "b": frozendict(c=[one])}]
)
def test_plain_json_refuses_each_kind_of_key_beside_its_text_at_any_depth(key, wrap):
    with pytest.raises(BadRequest, match=REMEDY):
        JSON.encode(wrap({key: 0, "other": 0, json.dumps(key): 0}))


def test_text_keys_of_several_classes_are_stored():
    assert JSON.encode({"": 1, HTTPMethod.GET: 2, "7": 3}) == b'{"":1,"GET":2,"7":3}'


def test_only_the_written_text_of_a_key_counts_and_not_how_a_subclass_compares_it():
    class ByNumber(dict):
        def __contains__(self, key):
            return super().__contains__(int(key))

    class Header(str):
        def __hash__(self):
            return hash(self.upper())

    assert JSON.encode(ByNumber({7: 1, "all": 2})) == b'{"7":1,"all":2}'
    with pytest.raises(BadRequest, match=REMEDY):
        JSON.encode({Header("true"): 1, True: 2})


def random_value(random, depth):
    """Return a value, and whether a dict in it has a key beside its text."""
    if not depth or random.random() < 0.2:
        return random.choice([7, "7", '{"7":1,"7":2}', None]), False
    keys = random.sample([7, "7", 8, "9", "a7", 'a"7', None, "null", True, 0.5], random.randrange(4))
    parts = [random_value(random, depth - 1) for _ in keys]
    values, repeats = [value for value, _ in parts], any(repeats for _, repeats in parts)
    if random.random() < 0.3:
        return values, repeats
    return dict(zip(keys, values, strict=True)), repeats or {7, "7"} <= {*keys} or {None, "null"} <= {*keys}


def test_plain_json_refuses_nothing_else_and_writes_the_same_bytes_as_json():
    random, outcomes = Random(0), set()
    for _ in range(2000):
        value, repeats = random_value(random, 3)
        outcomes.add(repeats)
        if repeats:
            with pytest.raises(BadRequest, match=REMEDY):
                JSON.encode(value)
        else:
            assert JSON.encode(value) == json.dumps(value, separators=(",", ":")).encode()
    assert outcomes == {True, False}


@pytest.mark.parametrize(
    ("kind", "key"), [(dict[int, int], 7), (dict[str, int], 7), (Any, 7), (dict[UUID, int], UUID(int=7))]
)
@pytest.mark.parametrize(
    "box_of",
    [
        lambda kind: dataclasses.make_dataclass("Box", [("item", kind)]),
        lambda kind: pydantic.create_model("Box", item=(kind, ...)).model_construct,
    ],
)
def test_a_view_of_a_class_refuses_them_also_if_the_lost_value_is_empty(caplog, box_of, kind, key):
    box = box_of(kind)(item={key: 0, str(key): 1})
    with pytest.raises(BadRequest, match=REMEDY):
        to_codec(type(box)).encode(box)
    assert not caplog.messages


async def test_settings_refuse_them(kv):
    @dataclasses.dataclass
    class Config:
        limits: dict[int, int] = dataclasses.field(default_factory=dict)

    with pytest.raises(InvalidValue, match=r"'web/limits'.* '7' twice"):
        await aio.Settings(kv, "web/", Config).update(limits={7: 1, "7": 2})
    assert not await kv.get("web/limits")

"""A typed value that does not come back as it was written is reported once, without its data."""

from __future__ import annotations

import dataclasses
import enum
import logging
import math
import warnings
from collections import deque
from collections.abc import Iterable
from datetime import UTC, date, datetime, timedelta, tzinfo
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any
from uuid import UUID

import msgspec
import pydantic
import pytest
from pydantic import BaseModel, Field

from paxoskv.client.codecs import to_codec
from paxoskv.client.warn_once import occurrences

pytestmark = pytest.mark.core


@pytest.fixture(autouse=True)
def _forget_warnings():
    occurrences.cache_clear()


class Color(enum.Enum):
    RED = "red"
    BLUE = "blue"


class OneWay(BaseModel, frozen=True):
    pin: str = Field("", serialization_alias="PIN")


@dataclasses.dataclass(eq=False)
class Point:
    x: int = 0


@dataclasses.dataclass(eq=False)
class Point3(Point):
    z: int = 0


class Open(BaseModel, extra="allow"):
    _cache: object = pydantic.PrivateAttr(default_factory=object)


class RepeatedHour(tzinfo):
    def utcoffset(self, when):
        return timedelta(hours=2 - when.fold)


def in_model(kind, value, field=...):
    return pydantic.create_model("Box", __module__=__name__, item=(kind, field)).model_construct(item=value)


def in_dataclass(kind, value):
    return dataclasses.make_dataclass("Box", [("item", kind)])(value)


def in_struct(kind, value):
    return msgspec.defstruct("Box", [("item", kind)])(value)


def reported(caplog, value):
    """Encode a value twice, and return the class and field of each warning."""
    for _ in range(2):
        to_codec(type(value)).encode(value)
    assert "hunter2" not in caplog.text
    return [".".join(message.split()[0].split(".")[-2:]) for message in caplog.messages]


@pytest.mark.parametrize("boxed", [in_model, in_dataclass, in_struct])
@pytest.mark.parametrize(
    ("kind", "value", "fields"),
    [
        (OneWay, OneWay(pin="hunter2"), ["OneWay.pin"]),
        (dict[str, list[OneWay]], {"hunter2": [OneWay(), OneWay(pin="a"), OneWay(pin="b")]}, ["OneWay.pin"]),
        (frozenset[OneWay], frozenset({OneWay(pin="a")}), ["OneWay.pin"]),
        (Point, Point3(1, 2), ["Point3.z"]),
        (Open, Open(hunter2=date(2020, 1, 2)), ["Open.model_extra"]),
        (float | None, math.inf, ["Box.item"]),
        (float | None, math.nan, ["Box.item"]),
        (Any, Point(1), ["Box.item"]),
        (Any, {"hunter2": date(2020, 1, 2)}, ["Box.item"]),
        (Any, {1: "hunter2"}, ["Box.item"]),
        (OneWay, OneWay(), []),
        (Open, Open(more=1), []),
        (list[Point], [Point(1), {"x": 2}], []),
        (set[Point], {Point(number) for number in range(9)}, []),
        (set[tuple[Point, Point]], {(Point(number), Point(-number)) for number in range(50)}, []),
        (set[int], [3, 1, 3], []),
        (set[UUID], [str(UUID(int=number)) for number in range(9)], []),
        (list[int], {3, 1}, []),
        (tuple[int, ...], [3, 1], []),
        (dict[int, str], {"1": "a"}, []),
        (Color, "red", []),
        (Path, "/a/", []),
        (Decimal, 1.1, []),
        (Decimal, "1.10", []),
        (float, 1, []),
        (datetime, datetime(2020, 1, 2, tzinfo=UTC).isoformat(), []),
        (datetime, datetime(2020, 10, 25, 2, 30, tzinfo=RepeatedHour()), []),
    ],
)
def test_only_a_real_change_is_reported(caplog, boxed, kind, value, fields):
    assert reported(caplog, boxed(kind, value)) == fields


@pytest.mark.parametrize(
    ("kind", "value"), [(IPv4Address, "10.0.0.1"), (bytes, "a"), (Iterable[int], [1]), (deque[Point], deque([Point()]))]
)
def test_what_only_pydantic_converts_is_not_reported(caplog, kind, value):
    assert reported(caplog, in_model(kind, value)) == []


def test_a_nan_that_comes_back_is_not_reported(caplog):
    assert reported(caplog, in_dataclass(Decimal, Decimal("NaN"))) == []


@pytest.mark.parametrize(
    ("value", "default"),
    [(Color.BLUE, Color.RED), ("blue", Color.RED), (None, 1), ([1], []), ({"a": 1}, {}), (1, None)],
)
def test_a_field_that_falls_back_to_its_default_is_reported(caplog, value, default):
    assert reported(caplog, in_model(Any, value, Field(default, exclude=True))) == ["Box.item"]


def test_a_value_without_fields_is_named_by_its_type_and_is_stored_all_the_same(caplog):
    assert to_codec(list[float | None]).encode([math.inf]) == b"[null]"
    assert caplog.messages[0].startswith("a value of list[float | None] will not be read back")


class Array:
    def __eq__(self, other):
        raise ValueError("the truth value is ambiguous")


class Awkward(BaseModel):
    array: Annotated[Any, pydantic.PlainSerializer(lambda _: 0), pydantic.AfterValidator(lambda _: Array())]
    old: int = Field(0, deprecated=True)
    lost: int = Field(0, exclude=True)


@pytest.mark.parametrize("action", ["error", "always"])
def test_awkward_fields_neither_raise_nor_warn_nor_hide_others(caplog, action):
    with warnings.catch_warnings(record=True, action=action) as caught:
        assert reported(caplog, in_model(list[Awkward], [Awkward(array=0, old=1, lost=1)])) == ["Awkward.lost"]
    assert not caught


def test_an_object_that_compares_only_its_id_is_still_checked(caplog):
    class Entity(OneWay):
        def __eq__(self, other):
            return True

    assert reported(caplog, in_model(list[Entity], [Entity(pin="a")])) == ["Entity.pin"]


class Step(BaseModel):
    lost: int = Field(0, exclude=True)
    plan: Any = Field(None, exclude=True, repr=False)
    _earlier: object = None


class Plan(BaseModel):
    steps: list[Step]

    def model_post_init(self, _):
        for at, step in enumerate(self.steps):
            step.plan = self
            step._earlier = self.steps[:at]


class PlanWithoutCycles(Plan):
    def model_post_init(self, _):
        for at, step in enumerate(self.steps):
            step._earlier = self.steps[:at]


@pytest.mark.parametrize("kind", [Plan, PlanWithoutCycles])
def test_the_comparison_of_models_that_refer_to_each_other_ends(caplog, kind):
    assert reported(caplog, kind(steps=[Step() for _ in range(50)] + [Step(lost=1)])) == ["Step.lost"]


def test_an_object_is_not_asked_for_equality_however_deep_it_lies(caplog):
    class Entity(OneWay):
        def __eq__(self, other):
            pytest.fail("this may take an exponential time")

    assert reported(caplog, in_model(dict[str, list[Entity]], {"a": [Entity(pin="a")]})) == ["Entity.pin"]


def test_the_objects_in_a_set_are_neither_printed_nor_asked_for_equality(caplog):
    class Entity(Step):
        number: int

        def __hash__(self):
            return self.number

        def __repr_args__(self):
            pytest.fail("this may take an exponential time")

        def __eq__(self, other):
            pytest.fail("this may take an exponential time")

    entities = {Entity(number=1, lost=2), Entity(number=2)}
    assert reported(caplog, in_model(set[Entity], entities)) == ["Entity.lost"]


def test_a_log_handler_may_store_the_kind_of_value_that_is_reported(caplog, monkeypatch):
    handler = logging.Handler()
    handler.emit = lambda _: to_codec(OneWay).encode(OneWay(pin="a"))
    monkeypatch.setattr(logging.getLogger("paxoskv.client.read_back"), "handlers", [handler])
    assert reported(caplog, OneWay(pin="a")) == ["OneWay.pin"]


def test_the_memory_of_warnings_is_bounded(caplog):
    for number in range(1100):
        kind = msgspec.defstruct(f"Box{number}", [("item", float | None)])
        to_codec(kind).encode(kind(math.inf))
    assert occurrences.cache_info().currsize < len(caplog.messages) == 1100

"""A typed value that would lose a field is refused, and one that is converted is reported once, without its data."""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import logging
import math
import re
import warnings
from collections import deque
from collections.abc import Iterable
from datetime import UTC, date, datetime, timedelta, tzinfo
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Annotated, Any, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest
from pydantic import BaseModel, Field

from paxoskv import BadRequest
from paxoskv.client.typed.codecs import to_codec
from paxoskv.client_process.warn_once import occurrences
from tests.client.threaded import Threaded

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


def lost(value):
    """Return the class and field of each loss for which a value is refused."""
    with pytest.raises(BadRequest, match="would be lost") as refusal:
        to_codec(type(value)).encode(value)
    assert "hunter2" not in str(refusal.value)
    return re.findall(r"(\w+\.\w+) (?:and|would)", str(refusal.value))


@pydantic.dataclasses.dataclass
class OneWayDataclass:
    pin: str = Field("", validation_alias="PIN")


class Defaulted(BaseModel):
    point: Point = Field(default_factory=Point, serialization_alias="POINT")


class Named(TypedDict):
    name: str


@pytest.mark.parametrize("boxed", [in_model, in_dataclass, in_struct])
@pytest.mark.parametrize(
    ("kind", "value", "field"),
    [
        (OneWay, OneWay(pin="hunter2"), "OneWay.pin"),
        (dict[str, list[OneWay]], {"hunter2": [OneWay(), OneWay(pin="a"), OneWay(pin="b")]}, "OneWay.pin"),
        (frozenset[OneWay], frozenset({OneWay(pin="a")}), "OneWay.pin"),
        (Defaulted, Defaulted(point=Point(1)), "Point.x"),
        (Point, Point3(1, 2), "Point3.z"),
        (float | None, math.inf, "Box.item"),
        (float | None, math.nan, "Box.item"),
        (Named, {"name": "a", "hunter2": 1}, "Box.item"),
        (Any, {1: "hunter2", "1": "b"}, "Box.item"),
    ],
)
def test_a_value_that_would_lose_a_field_is_refused(caplog, boxed, kind, value, field):
    assert lost(boxed(kind, value)) == [field]
    assert not caplog.messages


@dataclasses.dataclass
class PlainDataclass:
    pin: Annotated[str, Field(serialization_alias="PIN")] = ""
    cached: Annotated[int | None, Field(exclude=True)] = None


@pydantic.dataclasses.dataclass
class Counted:
    count: int = dataclasses.field(default=0, init=False)


def test_a_dataclass_whose_field_pydantic_does_not_read_is_refused():
    counted = Counted()
    counted.count += 1
    assert lost(counted) == ["Counted.count"]
    assert lost(OneWayDataclass(PIN="hunter2")) == ["OneWayDataclass.pin"]
    assert lost(in_model(PlainDataclass, PlainDataclass(pin="hunter2"))) == ["PlainDataclass.pin"]


def test_a_dataclass_inside_a_model_may_exclude_a_field(caplog):
    assert reported(caplog, in_model(PlainDataclass, PlainDataclass(cached=1))) == ["PlainDataclass.cached"]


def test_a_private_attribute_of_attrs_is_left_out_on_purpose(caplog):
    attrs = pytest.importorskip("attrs")
    assert reported(caplog, attrs.make_class("Box", {"_cached": attrs.field(default=None)})(1)) == ["Box._cached"]


def test_an_object_that_is_read_as_a_smaller_class_of_its_union_is_refused():
    flat, deep = pydantic.create_model("Flat", x=(int, 0)), pydantic.create_model("Deep", x=(int, 0), z=(int, 0))
    assert lost(in_model(flat | deep, deep(z=1), Field(union_mode="left_to_right"))) == ["Box.item"]


@pytest.mark.parametrize("more", [{}, {"by": (str, "")}])
def test_an_object_that_is_read_as_another_class_with_all_its_fields_is_refused(more):
    paid, refunded = pydantic.create_model("Paid", id=(int, 0), **more), pydantic.create_model("Refunded", id=(int, 0))
    assert lost(in_model(paid | refunded, refunded(id=1))) == ["Box.item"]


WRITES = {
    "put": lambda view, value: view.put("k", value),
    "put_many": lambda view, value: view.put_many({"a": OneWay(), "k": value}),
    "cas": lambda view, value: view.cas("k", value, absent=True),
    "update": lambda view, value: view.update("k", lambda _: value),
    "transact": lambda view, value: view.transact(lambda transaction: transaction.put("k", value)),
}


@pytest.mark.parametrize("name", WRITES)
async def test_every_write_of_both_clients_refuses_a_loss_and_stores_nothing(node, kv, name):
    with pytest.raises(BadRequest, match="would be lost"):
        await WRITES[name](kv.typed(OneWay), OneWay(pin="a"))
    async with Threaded(node.endpoint) as blocking:
        view = await blocking.typed(OneWay)
        with pytest.raises(BadRequest, match="would be lost"):
            await asyncio.to_thread(WRITES[name], view, OneWay(pin="a"))
    assert (await kv.count()).key_count == 0


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Annotated[float, pydantic.PlainSerializer(lambda number: round(number, 2))], 0.001),
        (Annotated[str, pydantic.AfterValidator(str.lower)], "Ana"),
        (Annotated[str | None, pydantic.AfterValidator(lambda text: text or None)], ""),
        (Annotated[list[int], pydantic.AfterValidator(lambda numbers: sorted(set(numbers)))], [2, 1, 2]),
    ],
)
def test_a_class_may_round_and_normalize_even_to_its_default(caplog, kind, value):
    assert reported(caplog, in_model(kind, value, 0.0)) == ["Box.item"]


@pytest.mark.parametrize("boxed", [in_model, in_dataclass, in_struct])
@pytest.mark.parametrize(
    ("kind", "value", "fields"),
    [
        (Open, Open(hunter2=date(2020, 1, 2)), ["Open.model_extra"]),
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
def test_a_field_that_is_excluded_on_purpose_is_only_reported(caplog, value, default):
    assert reported(caplog, in_model(Any, value, Field(default, exclude=True))) == ["Box.item"]


def test_a_value_without_fields_is_named_by_its_type():
    with pytest.raises(BadRequest, match=r"a value of list\[float \| None\] would be lost"):
        to_codec(list[float | None]).encode([math.inf])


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


def test_an_object_that_compares_only_its_id_is_still_checked():
    class Entity(OneWay):
        def __eq__(self, other):
            return True

    assert lost(in_model(list[Entity], [Entity(pin="a")])) == ["Entity.pin"]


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


def test_an_object_is_not_asked_for_equality_however_deep_it_lies():
    class Entity(OneWay):
        def __eq__(self, other):
            pytest.fail("this may take an exponential time")

    assert lost(in_model(dict[str, list[Entity]], {"a": [Entity(pin="a")]})) == ["Entity.pin"]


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
    handler.emit = lambda _: to_codec(Step).encode(Step(lost=1))
    monkeypatch.setattr(logging.getLogger("paxoskv.client.read_back"), "handlers", [handler])
    assert reported(caplog, Step(lost=1)) == ["Step.lost"]


def test_the_memory_of_warnings_is_bounded(caplog):
    for number in range(1100):
        kind = msgspec.defstruct(f"Box{number}", [("item", Any)])
        to_codec(kind).encode(kind(date.min))
    assert occurrences.cache_info().currsize < len(caplog.messages) == 1100

"""Typed views and settings take aliases, generic classes, deferred annotations and `frozendict`."""

import asyncio
import dataclasses
import json
from datetime import date
from typing import TYPE_CHECKING, Annotated, Generic, NewType, NotRequired, ReadOnly, TypedDict, TypeVar

import attrs
import msgspec
import pydantic
import pytest

from paxoskv import JSON, BadRequest, InvalidValue, aio, sync
from paxoskv.client.typed.codecs import to_codec
from paxoskv.recipes.settings.fields import Fields, Invalid

if TYPE_CHECKING:
    from decimal import Decimal

pytestmark = pytest.mark.core

DAY, TEXT = date(2030, 1, 2), "2030-01-02"
S = TypeVar("S")


@dataclasses.dataclass(frozen=True)
class Box[T]:
    item: T


class StructBox[T](msgspec.Struct, frozen=True):
    item: T


class ModelBox[T](pydantic.BaseModel, frozen=True):
    item: T


@pydantic.dataclasses.dataclass(frozen=True)
class CheckedBox[T]:
    item: T


@attrs.frozen
class AttrsBox[T]:
    item: T


class DictBox[T](TypedDict):
    item: T


class DictOfLists[T](DictBox[list[T]]):
    pass


@dataclasses.dataclass(frozen=True)
class DayBox(Box[date]):
    pass


@dataclasses.dataclass(frozen=True)
class DefaultBox[T = date]:
    item: T


@dataclasses.dataclass(frozen=True)
class BoundBox[T: date]:
    item: T


@dataclasses.dataclass(frozen=True)
class First(Generic[S]):  # noqa: UP046 - the two classes share one parameter
    item: S


@dataclasses.dataclass(frozen=True)
class Second(First[date], Generic[S]):  # noqa: UP046
    other: S


@dataclasses.dataclass(frozen=True)
class Node:
    day: date
    children: Nodes = ()


type Nodes = tuple[Node, ...]
type Day = date
type Days = list[Day]
type Many[T] = list[T]
type ByValue[V, K] = dict[K, Many[V]]
type Same[T] = T
type Maybe[T = date] = T | None
type Row[T, *Rest] = tuple[*Rest, T]
type Models[T] = list[ModelBox[T]]
type Boxed = Box[Day]
type Short[T] = Annotated[list[T], msgspec.Meta(max_length=1)]
type Tree[T] = dict[str, Tree[T]] | T | None

CASES = [
    (Day, DAY, TEXT),
    (Days, [DAY], [TEXT]),
    (Many[Days], [[DAY]], [[TEXT]]),
    (ByValue[date, int], {7: [DAY]}, {"7": [TEXT]}),
    (Same[date], DAY, TEXT),
    (Maybe, DAY, TEXT),
    (Short[date], [DAY], [TEXT]),
    (Nodes, (Node(DAY, (Node(DAY),)),), [{"day": TEXT, "children": [{"day": TEXT, "children": []}]}]),
    (Models[date], [ModelBox[date](item=DAY)], [{"item": TEXT}]),
    (Boxed, Box(DAY), {"item": TEXT}),
    (Box[Box[date]], Box(Box(DAY)), {"item": {"item": TEXT}}),
    (ModelBox[Days], ModelBox[Days](item=[DAY]), {"item": [TEXT]}),
    (CheckedBox[date], CheckedBox(DAY), {"item": TEXT}),
    (DefaultBox, DefaultBox(DAY), {"item": TEXT}),
    (BoundBox, BoundBox(DAY), {"item": TEXT}),
    (frozendict[int, Day], frozendict({7: DAY}), {"7": TEXT}),
    (Box[frozendict[str, Boxed]], Box(frozendict(a=Box(DAY))), {"item": {"a": {"item": TEXT}}}),
    (ModelBox[frozendict[int, date]], ModelBox[frozendict[int, date]](item={7: DAY}), {"item": {"7": TEXT}}),
]
BEYOND_PYDANTIC = [
    (Row[date, int, bool], (7, True, DAY), [7, True, TEXT]),
    (StructBox[Days], StructBox([DAY]), {"item": [TEXT]}),
    (StructBox[ModelBox[date]], StructBox(ModelBox[date](item=DAY)), {"item": {"item": TEXT}}),
    (DictOfLists[date], {"item": [DAY]}, {"item": [TEXT]}),
    (DayBox, DayBox(DAY), {"item": TEXT}),
    (Second[int], Second(DAY, 7), {"item": TEXT, "other": 7}),
]
"""pydantic cannot read these, so they are not tried inside its classes."""


def spoiled(stored):
    return json.dumps(stored).replace(TEXT, "never").encode()


@pytest.mark.parametrize(("kind", "value", "stored"), CASES + BEYOND_PYDANTIC)
async def test_a_view_stores_reads_and_checks_the_type(kv, caplog, kind, value, stored):
    view = kv.typed(kind)
    await view.put("k", value)
    assert json.loads((await kv.get("k")).value) == stored
    assert repr(await view.update("k", lambda same: same)) == repr(value)
    await kv.put("k", spoiled(stored))
    with pytest.raises(InvalidValue):
        await view.get("k")
    assert not caplog.messages


@pytest.mark.parametrize(
    ("box", "kind", "value", "stored"),
    [(box, *case) for box in (Box, StructBox) for case in CASES + BEYOND_PYDANTIC]
    + [(box, *case) for box in (ModelBox, CheckedBox) for case in CASES],
)
def test_settings_read_write_and_check_a_field_of_the_type(box, kind, value, stored):
    fields = Fields(box[kind])
    assert fields.unreadable == []
    for keys in {"@json/item": json.dumps(stored).encode()}, fields.change({"item": value}, ()):
        assert repr(fields.build(keys).item) == repr(value)
    with pytest.raises(Invalid) as caught:
        fields.build({"item": spoiled(stored)})
    assert caught.value.keys == {"item"}


@pytest.mark.parametrize("kind", [Boxed, StructBox[int], CheckedBox[int], Same[ModelBox[int]]])
def test_a_view_refuses_an_object_of_another_class_with_the_same_fields(kind):
    with pytest.raises(BadRequest, match="its type is First"):
        to_codec(kind).encode(First(7))


class Cat(pydantic.BaseModel):
    lives: int


class Dog(pydantic.BaseModel):
    tricks: int


type Kitten = Cat
type Pet = Cat | Dog
type Litter = list[Litter] | Kitten
type Tagged = tuple[Cat, bytes]


@pytest.mark.parametrize("cat", [Kitten, NewType("Stray", Cat)])
def test_a_model_behind_an_inner_alias_keeps_the_stored_format_of_its_neighbors(cat):
    codec = to_codec(tuple[cat, bytes, StructBox[int]])
    value, stored = (Cat(lives=9), b"abc", StructBox(1)), b'[{"lives":9},"YWJj",{"item":1}]'
    assert (codec.encode(value), codec.decode(stored)) == (stored, value)
    assert to_codec(tuple[cat, bytes]).decode(b'[{"lives":9},"YWJj"]') == value[:2]


def test_an_alias_of_a_whole_type_has_the_format_of_that_type():
    value = (Cat(lives=9), b"abc")
    assert to_codec(Tagged).encode(value) == to_codec(tuple[Cat, bytes]).encode(value)


@pytest.mark.parametrize("kind", [list[Pet], Litter])
def test_pydantic_reads_the_aliases_of_models_that_msgspec_cannot(kind):
    assert to_codec(kind).decode(b'[{"lives":9}]') == [Cat(lives=9)]


def test_a_generic_class_of_attrs_may_hold_a_model():
    assert to_codec(AttrsBox[ModelBox[date]]).decode(b'{"item":{"item":"2030-01-02"}}').item.item == DAY


async def test_a_frozendict_stands_for_a_dict_in_plain_json_and_for_an_object(kv):
    await kv.typed(JSON).put("k", frozendict(item=frozendict(a=1), newer=2))
    await kv.typed(Box[dict[str, int]]).update("k", lambda box: frozendict(item=box.item | {"a": 3}))
    assert await kv.typed(JSON).get("k") == {"item": {"a": 3}, "newer": 2}


@pytest.mark.parametrize("box", [Box, StructBox, ModelBox, CheckedBox])
def test_keys_reach_into_generic_classes_frozendicts_and_recursive_aliases(box):
    fields = Fields(box[frozendict[str, Box[Tree[date]] | None]])
    keys = {"item/a/item/b/c": TEXT.encode(), "item/a/item/d": b"null", "item/e": b"null"}
    assert repr(fields.build(keys).item) == repr(frozendict(e=None, a=Box({"d": None, "b": {"c": DAY}})))
    with pytest.raises(Invalid):
        fields.build(keys | {"item/a/item/b/c": b"never"})


def test_settings_read_the_fields_of_a_typed_dict_that_are_read_only():
    class Table(TypedDict):
        day: ReadOnly[date]
        note: ReadOnly[NotRequired[str]]

    assert Fields(Box[Table]).build({"item/day": TEXT.encode()}).item == {"day": DAY}


def local_dataclass(decorate):
    @decorate
    class Outer:
        inner: Inner
        next: Outer | None = None

    @decorate
    class Inner:
        day: date

    return Outer


def local_subclass(base):
    class Outer(base):
        inner: Inner
        next: Outer | None = None

    class Inner(base):
        day: date

    return Outer


@pytest.mark.parametrize(
    "make",
    [
        lambda: local_dataclass(dataclasses.dataclass),
        lambda: local_dataclass(dataclasses.dataclass(slots=True)),
        lambda: local_dataclass(pydantic.dataclasses.dataclass),
        lambda: local_subclass(msgspec.Struct),
        lambda: local_subclass(pydantic.BaseModel),
    ],
    ids=["dataclass", "slots", "pydantic dataclass", "struct", "model"],
)
async def test_local_classes_may_name_themselves_and_later_ones(kv, caplog, make):
    await kv.put_many({"web/inner/day": TEXT, "web/next/inner/day": TEXT, "k": json.dumps({"inner": {"day": TEXT}})})
    async with aio.Settings(kv, "web/", make()) as settings:
        assert settings.current.inner.day == settings.current.next.inner.day == DAY
    assert (await kv.typed(make()).update("k", lambda same: same)).inner.day == DAY
    assert not caplog.messages


def test_the_marks_in_a_deferred_annotation_of_a_model_count():
    class Outer(pydantic.BaseModel):
        inner: Annotated[Inner, pydantic.Field(alias="renamed")]

    class Inner(pydantic.BaseModel):
        day: date

    assert Fields(Outer).build({"renamed/day": TEXT.encode()}).inner.day == DAY


@dataclasses.dataclass
class Priced:
    price: Decimal


type Prices = list[Decimal]


@pytest.mark.parametrize("use", [to_codec, Fields])
@pytest.mark.parametrize("kind", [Priced, Box[Prices], StructBox[Priced]])
def test_a_name_that_only_a_type_checker_knows_is_refused_with_its_remedy(use, kind):
    with pytest.raises(TypeError, match=r"'Decimal' is not defined.* Define or import that name"):
        use(kind)


def test_a_view_refuses_an_alias_that_contains_itself_and_takes_the_advised_model():
    with pytest.raises(TypeError, match=r"Tree\[.*date\] has an alias that contains itself.*`RootModel`"):
        to_codec(Tree[date])
    assert to_codec(pydantic.RootModel[Tree[date]]).decode(b'{"a":{"b":"2030-01-02"}}').root == {"a": {"b": DAY}}


@pytest.mark.real_time
async def test_the_blocking_client_takes_them_too(node):
    @dataclasses.dataclass(frozen=True)
    class Config[T]:
        limits: frozendict[str, T] = frozendict(ana=1, bob=2)

    type Web = Config[int]

    def use():
        with sync.connect(node.endpoint, timeout_s=60) as kv:
            kv.put("web/limits/ana", "50")
            kv.typed(Days).put("days", [DAY])
            with sync.Settings(kv, "web/", Web) as settings, sync.Cache(kv, "days") as cache:
                return settings.current, cache.typed(Days)["days"].value

    config, days = await asyncio.to_thread(use)
    assert (repr(config.limits), days) == (repr(frozendict(ana=50, bob=2)), [DAY])


@pydantic.dataclasses.dataclass
class Attachment[T]:
    label: T
    content: bytes


async def test_the_stored_bytes_of_a_generic_dataclass_of_pydantic_keep_their_format(kv):
    await kv.put("k", '{"label":1,"content":"YWJj"}')  # That is "abc" in Base64, as 0.17.0 has stored it.
    assert await kv.typed(Attachment[int]).get("k") == Attachment(1, b"abc")


class Page[T = int](pydantic.BaseModel):
    items: list[T]


@pytest.mark.parametrize(
    ("kind", "read_as"), [(Page, Page), (Page[int], Page[int]), (Annotated[Page[int], 1], Page[int])]
)
async def test_a_view_of_a_generic_model_takes_an_object_of_the_plain_class(kv, kind, read_as):
    await kv.typed(kind).put("k", Page(items=[1]))
    page = await kv.typed(kind).get("k")
    assert (type(page), page.items) == (read_as, [1])
    with pytest.raises(BadRequest):
        await kv.typed(kind).put("k", Page[str](items=["one"]))

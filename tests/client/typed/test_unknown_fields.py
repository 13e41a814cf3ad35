"""`update` and `transact` of a typed view keep what a newer program has stored, each field with its own object."""

import asyncio
import copy
import dataclasses
import itertools
import json
from datetime import date
from random import Random
from typing import Annotated, Any, TypedDict

import msgspec
import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, Field

from paxoskv import Refused
from paxoskv.client.typed.codecs import to_codec
from paxoskv.client.typed.unknown_fields import UnknownFields
from tests.client.threaded import Threaded

pytestmark = pytest.mark.core


@dataclasses.dataclass
class Line:
    count: int


FIELDS = {"name": str, "first": Line | None, "lines": list[Line], "notes": dict[str, Line]}
KINDS = [
    dataclasses.make_dataclass("Order", FIELDS.items()),
    msgspec.defstruct("Order", FIELDS.items()),
    pydantic.create_model("Order", **{name: (kind, ...) for name, kind in FIELDS.items()}),
]
ORDER = (
    b'{"name":"a","first":{"count":0,"x":0},"lines":[{"count":1,"x":1},{"count":1,"x":2},{"count":3,"x":3}],'
    b'"notes":{"gone":{"count":1,"x":5},"kept":{"count":1,"x":4}},"price":1.10}'
)


@pytest.fixture(params=["update", "transact", "blocking update", "blocking transact"])
async def rewrite(request, node, kv):
    """Applies a function to the key `order`."""

    async def with_asyncio(kind, change, **options):
        async def work(transaction):
            transaction.put("order", change(await transaction.get("order")), **options)

        view = kv.typed(kind)
        await (view.update("order", change, **options) if request.param == "update" else view.transact(work))

    def in_thread(view, change, options):
        if request.param == "blocking update":
            view.update("order", change, **options)
        else:
            view.transact(lambda work: work.put("order", change(work.scan("")[b"order"]), **options))

    async def with_blocking(kind, change, **options):
        async with Threaded(node.endpoint) as blocking:
            await asyncio.to_thread(in_thread, await blocking.typed(kind), change, options)

    return with_blocking if "blocking" in request.param else with_asyncio


@pytest.mark.parametrize("kind", KINDS)
async def test_unknown_fields_follow_their_objects_at_every_depth(kv, rewrite, kind):
    def change(order):
        order.name = "b"
        order.lines[2].count += 1
        order.first, order.lines = order.lines[2], [order.first, order.lines[1]]
        order.notes = {"renamed": order.notes["kept"], "new": Line(9)}
        return order

    await kv.put("order", ORDER)
    await rewrite(kind, change)
    assert (await kv.get("order")).value == (
        b'{"name":"b","first":{"count":4,"x":3},"lines":[{"count":0,"x":0},{"count":1,"x":2}],'
        b'"notes":{"renamed":{"count":1,"x":4},"new":{"count":9}},"price":1.10}'
    )


@pytest.mark.parametrize(
    "replace",
    [
        lambda order: setattr(order, "first", Line(9)),
        lambda order: order.lines.__setitem__(2, Line(9)),
        lambda order: order.notes.update(kept=Line(9)),
        lambda order: setattr(order, "lines", [Line(1), Line(3)]),
    ],
    ids=["field", "item", "entry", "copy of one of two equal items"],
)
async def test_replacing_an_object_with_unknown_fields_is_refused(kv, rewrite, replace):
    await kv.put("order", ORDER)
    for kind in KINDS:
        with pytest.raises(Refused, match=r"not written: the key 'order' .* such as 'x'.*`inherit_unknown=True`"):
            await rewrite(kind, lambda order: replace(order) or order)
    assert (await kv.get("order")).value == ORDER


@pytest.mark.parametrize("second", [b'{"count":2,"x":2}', b'{"count":2}'])
async def test_values_that_a_transaction_swaps_take_their_unknown_fields_along(kv, second):
    async def work(transaction):
        a, b = await transaction.get("a"), await transaction.get("b")
        transaction.put("a", b)
        transaction.put("b", a)

    await kv.put_many({"a": '{"count":1,"x":1}', "b": second})
    await kv.typed(Line).transact(work)
    assert [entry.value async for entry in kv.scan()] == [second, b'{"count":1,"x":1}']


async def test_a_transaction_may_use_the_objects_of_an_earlier_read_of_the_same_key(kv):
    async def work(transaction):
        lines, _ = await transaction.get("k"), await transaction.get("k")
        transaction.put("k", [*lines, Line(2)])

    await kv.put("k", '[{"count":1,"x":1}]')
    await kv.typed(list[Line]).transact(work)
    assert (await kv.get("k")).value == b'[{"count":1,"x":1},{"count":2}]'


def changed(kind, stored, change):
    """Return what `update` writes, with single quotes in both texts. A function that returns None works in place."""
    values = UnknownFields(to_codec(kind))
    value = values.decode(b"k", stored.replace("'", '"').encode())
    result = change(value)
    return values.encode(b"k", value if result is None else result).decode().replace('"', "'")


@dataclasses.dataclass(frozen=True)
class Row:
    a: int


@dataclasses.dataclass(frozen=True)
class User:
    name: str
    rows: tuple[Row, ...]


class Entry(TypedDict):
    a: int


ROWS = "[{'a':1,'u':1},{'a':2,'u':2}]"
TWINS = "[{'a':1,'u':1},{'a':1,'u':2}]"
USERS = "{'k':{'name':'ana','rows':[{'a':1,'u':1},{'a':2,'u':2}]}}"


@pytest.mark.parametrize(
    ("kind", "stored", "change", "written"),
    [
        (Row, "{'a':1, 'u':1.10000000000000000001}", lambda _: Row(2), "{'a':2,'u':1.10000000000000000001}"),
        (Row, "{'a':1,'u':1}", lambda _: {"a": 2}, "{'a':2,'u':1}"),
        (list[Row | None], ROWS, lambda rows: [None, rows[1]], "[null,{'a':2,'u':2}]"),
        (list[Row], ROWS, lambda rows: [Row(3), *rows[::-1]], "[{'a':3},{'a':2,'u':2},{'a':1,'u':1}]"),
        (list[Row], ROWS, lambda _: [Row(2)], "[{'a':2,'u':2}]"),
        (list[Row], ROWS, lambda rows: [*copy.deepcopy(rows), Row(3)], "[{'a':1,'u':1},{'a':2,'u':2},{'a':3}]"),
        (list[Row], "[{'a':1},{'a':2,'u':2}]", lambda rows: [Row(3), rows[1]], "[{'a':3},{'a':2,'u':2}]"),
        (list[Row], "[{'a':1,'u':1}]", lambda rows: [Row(1), *rows], "[{'a':1},{'a':1,'u':1}]"),
        (list[Row], "[{'a':1,'u':1},{'a':1,'u':1}]", lambda _: [Row(1)], "[{'a':1,'u':1}]"),
        (list[Row], TWINS, lambda rows: rows[1:], "[{'a':1,'u':2}]"),
        (list[Row], TWINS, lambda rows: rows[::-1], "[{'a':1,'u':2},{'a':1,'u':1}]"),
        (list[Row], TWINS, copy.deepcopy, TWINS),
        (list[list[Row]], f"[{ROWS}]", lambda rows: [[], rows[0][1:]], "[[],[{'a':2,'u':2}]]"),
        (list[Entry], ROWS, lambda rows: rows[0].update(a=2), "[{'a':2,'u':1},{'a':2,'u':2}]"),
        (dict[int, Row], "{'1':{'a':1,'u':1}}", lambda rows: {2: rows[1]}, "{'2':{'a':1,'u':1}}"),
        (dict[str, User], USERS, copy.deepcopy, USERS),
        (
            dict[str, User],
            USERS,
            lambda users: {"k": User("anna", users["k"].rows[1:])},
            "{'k':{'name':'anna','rows':[{'a':2,'u':2}]}}",
        ),
        (pydantic.RootModel[list[Entry]], ROWS, lambda one: one.root[1].update(a=1), TWINS),
        (set[int], "[1,1]", lambda numbers: numbers, "[1]"),
    ],
)
def test_an_unknown_field_stays_with_its_own_object_and_goes_to_no_other(kind, stored, change, written):
    assert changed(kind, stored, change) == written


class Cat(msgspec.Struct, tag=True):
    pass


class Dog(msgspec.Struct, tag=True):
    pass


class Positive(BaseModel):
    rows: Annotated[list[Row], AfterValidator(lambda rows: [Row(2 * row.a) for row in rows if row.a > 1])]


@pytest.mark.parametrize(
    ("kind", "stored", "change"),
    [
        (list[Row], ROWS, lambda rows: [rows[1], Row(3)]),
        (list[Row], ROWS, lambda rows: [dataclasses.replace(row, a=row.a + 5) for row in rows]),
        (list[Row], "[{'a':1},{'a':1,'u':1}]", lambda _: [Row(1)]),
        (set[Row], TWINS, lambda rows: rows),
        (list[Entry], ROWS, lambda rows: [{**rows[0], "a": 3}, rows[1]]),
        (dict[str, User], USERS, lambda _: {"k": User("eve", (Row(1), Row(2)))}),
        (Cat | Dog, "{'type':'Cat','u':1}", lambda _: Dog()),
        (Positive, f"{{'rows':{ROWS}}}", lambda value: value),
    ],
)
def test_a_write_is_refused_where_nothing_tells_whose_field_it_is(kind, stored, change):
    is_replaced = kind not in (set[Row], Positive)
    with pytest.raises(Refused, match="`inherit_unknown=False`" if is_replaced else "drop them with the view's `put`"):
        changed(kind, stored, change)


class Renamed(BaseModel):
    new: int = Field(validation_alias=pydantic.AliasChoices("old", "new"))


class Migrating(BaseModel):
    new: int

    @pydantic.model_validator(mode="before")
    @classmethod
    def migrate(cls, fields):
        return fields | {"new": fields["old"]} if "old" in fields else fields


@pytest.mark.parametrize("kind", [Renamed, Migrating])
def test_another_name_of_a_field_neither_overrides_its_new_value_nor_costs_the_unknown_fields(kind):
    assert changed(kind, "{'old':1,'u':1,'v':2}", lambda _: kind(new=2)) == "{'new':2,'u':1,'v':2}"


class Sparse(msgspec.Struct, omit_defaults=True):
    a: int = 0


def test_a_name_that_the_class_knows_does_not_keep_an_object_from_being_replaced():
    assert changed(list[Renamed], "[{'old':1}]", lambda _: [Renamed(new=2)]) == "[{'new':2}]"
    assert changed(list[Sparse], "[{'a':0}]", lambda _: [Sparse(2)]) == "[{'a':2}]"


class Computing:
    @pydantic.computed_field
    def twice(self) -> int:
        return 2 * self.a

    @pydantic.computed_field(alias="minusA")
    def minus_a(self) -> int:
        return -self.a


class ComputingModel(BaseModel, Computing):
    a: int


@pydantic.dataclasses.dataclass
class ComputingDataclass(Computing):
    a: int


@pytest.mark.parametrize("kind", [ComputingModel, ComputingDataclass])
@pytest.mark.parametrize("by_alias", [False, True])
def test_computed_fields_that_pydantic_has_stored_do_not_keep_an_object_from_being_replaced(kind, by_alias):
    stored = pydantic.TypeAdapter(list[kind]).dump_json([kind(a=1)], by_alias=by_alias).decode()
    assert "twice" in stored
    assert changed(list[kind], stored, lambda _: [kind(a=2)]) == "[{'a':2}]"


@pytest.mark.parametrize("kind", [ComputingModel, ComputingDataclass])
@pytest.mark.parametrize("name", ["minus_a", "minusA"])
def test_stored_computed_fields_follow_a_change(kind, name):
    before, after = (f"{{'a':{a},'twice':{2 * a},'{name}':{-a},'x':0}}" for a in (1, 5))
    assert changed(kind, before, lambda _: kind(a=5)) == after
    assert changed(list[kind], f"[{before}]", lambda found: setattr(found[0], "a", 5)) == f"[{after}]"
    assert changed(kind, before, lambda _: {"a": 5}) == "{'a':5,'x':0}"


def test_a_class_that_reads_differently_each_time_keeps_unknown_fields():
    ticks = itertools.count()
    kind = pydantic.create_model("Stamped", read=(Annotated[int, AfterValidator(lambda _: next(ticks))], ...))
    assert changed(kind, "{'read':0,'u':1}", lambda value: value).endswith(",'u':1}")


@pytest.mark.parametrize(
    "kind",
    [
        pydantic.create_model("Aliased", line=(Line, Field(alias="Line"))),
        msgspec.defstruct("Aliased", [("line", Line)], rename="pascal"),
    ],
)
def test_an_object_is_followed_under_an_alias(kind):
    written = changed(kind, "{'Line':{'count':1,'u':1}}", lambda value: setattr(value.line, "count", 2))
    assert written == "{'Line':{'count':2,'u':1}}"


@dataclasses.dataclass(frozen=True)
class Member:
    born: date


def youngest_first(members):
    return sorted(members, key=lambda member: member.born, reverse=True)


def without_first_day(members):
    return [member for member in members if member.born.day > 1]


def team_of(*annotations):
    return pydantic.create_model("Team", members=(Annotated[list[Member], *annotations], ...))


@pytest.mark.parametrize(
    ("kind", "count"),
    [
        (team_of(AfterValidator(youngest_first)), 8),
        (team_of(pydantic.PlainSerializer(youngest_first, return_type=list[Member])), 8),
        (team_of(AfterValidator(without_first_day)), 7),
        (msgspec.defstruct("Team", [("members", frozenset[Member])]), 8),
    ],
)
def test_unknown_fields_stay_with_their_items_if_the_class_reorders_or_filters_them(kind, count):
    def change(team):
        team.members = type(team.members)(member for member in team.members if member.born.day != 3)

    members = [{"born": f"2000-01-0{day}", "day": day} for day in range(1, 9)]
    written = json.loads(changed(kind, json.dumps({"members": members}), change).replace("'", '"'))["members"]
    assert len(written) == count - 1
    assert all(member in members for member in written)


@dataclasses.dataclass
class Tree:
    size: int
    children: list[Tree]
    named: dict[str, Tree]


def random_tree(random, numbers, depth) -> dict[str, Any]:
    children = [random_tree(random, numbers, depth - 1) for _ in range(random.randint(0, depth))]
    named = {name: random_tree(random, numbers, depth - 1) for name in "ab"[: random.randint(0, depth)]}
    return {"size": random.randint(0, 1), "children": children, "named": named, "number": next(numbers)}


def nodes_of(tree, stored):
    """Yield each object of a tree together with its JSON."""
    yield tree, stored
    pairs = zip([*tree.children, *tree.named.values()], [*stored["children"], *stored["named"].values()], strict=True)
    for child, its_json in pairs:
        yield from nodes_of(child, its_json)


@pytest.mark.parametrize("seed", range(40))
def test_after_random_edits_in_place_every_object_has_its_own_unknown_field(seed):
    random, values = Random(seed), UnknownFields(to_codec(Tree))
    stored = random_tree(random, itertools.count(), 3)
    tree = values.decode(b"k", json.dumps(stored).encode())
    nodes = [*nodes_of(tree, stored)]
    numbers = {id(one): its_json["number"] for one, its_json in nodes}
    for one, _ in nodes:
        one.size = random.randint(0, 1)
        children = random.sample(one.children, random.randint(0, len(one.children)))
        if len(children) == len(one.children):
            children.insert(0, Tree(0, [], {}))
        if children and "a" in one.named and id(children[-1]) in numbers:
            children[-1], one.named["a"] = one.named["a"], children[-1]
        one.children = children
    for one, its_json in nodes_of(tree, json.loads(values.encode(b"k", tree))):
        assert its_json.get("number") == numbers.get(id(one))


def frozen_kinds(make):
    line = make("Line", {"count": int})
    return make("Order", {"first": line, "lines": tuple[line, ...], "notes": frozendict[str, line]})


FROZEN = [
    frozen_kinds(lambda name, fields: dataclasses.make_dataclass(name, fields.items(), frozen=True)),
    frozen_kinds(lambda name, fields: msgspec.defstruct(name, fields.items(), frozen=True)),
    frozen_kinds(lambda name, fields: pydantic.create_model(name, __config__={"frozen": True}, **fields)),
]


@pytest.mark.parametrize("kind", FROZEN)
@pytest.mark.parametrize("inherit_unknown", [True, False])
async def test_the_caller_says_whether_changed_copies_of_frozen_objects_keep_them(kv, rewrite, kind, inherit_unknown):
    def change(order):
        lines = (order.lines[0], copy.replace(order.lines[1], count=8), order.lines[2])
        notes = order.notes | {"kept": copy.replace(order.notes["kept"], count=9)}
        return copy.replace(order, first=copy.replace(order.first, count=7), lines=lines, notes=notes)

    await kv.put("order", ORDER)
    with pytest.raises(Refused, match=f"`inherit_unknown={inherit_unknown}`"):
        await rewrite(kind, change)
    await rewrite(kind, change, inherit_unknown=inherit_unknown)
    expected = json.loads(ORDER)
    for line, count in (expected["first"], 7), (expected["lines"][1], 8), (expected["notes"]["kept"], 9):
        line["count"] = count
        if not inherit_unknown:
            del line["x"]
    assert json.loads((await kv.get("order")).value) == expected


async def test_a_word_for_inherit_unknown_is_not_taken_for_true(kv):
    with pytest.raises(TypeError, match="inherit_unknown must be True, False or None, not 'drop'"):
        await kv.typed(Line).update("k", lambda _: Line(1), inherit_unknown="drop")


@dataclasses.dataclass(frozen=True)
class Seat:
    row: int


SEATS = b'[{"row":1,"x":1},{"row":2,"x":2}]'


def inherited(kind, stored, change, inherit_unknown=True):
    values = UnknownFields(to_codec(kind))
    return json.loads(values.encode(b"k", change(values.decode(b"k", stored)), inherit_unknown))


@pytest.mark.parametrize(
    ("kind", "change", "expected"),
    [
        (list[Seat], lambda seats: [Seat(seat.row + 1) for seat in seats], {2: 1, 3: 2}),
        (list[Seat], lambda seats: copy.deepcopy(seats[::-1]), {1: 1, 2: 2}),
        (list[Seat], lambda seats: [Seat(9), *seats], {9: None, 1: 1, 2: 2}),
        (list[Seat], lambda seats: seats[1:], {2: 2}),
        (frozenset[Seat], lambda seats: seats - {Seat(1)} | {Seat(9)}, {9: 1, 2: 2}),
        (frozenset[Seat], lambda _: frozenset({Seat(1), Seat(9)}), {1: 1, 9: 2}),
    ],
    ids=["all changed", "copies moved", "added", "removed", "one of a set", "one of a copied set"],
)
def test_an_item_inherits_only_from_the_one_whose_place_it_takes(kind, change, expected):
    assert {seat["row"]: seat.get("x") for seat in inherited(kind, SEATS, change)} == expected


@pytest.mark.parametrize(
    ("kind", "stored", "change"),
    [
        (list[Seat], SEATS, lambda seats: [Seat(8), Seat(9), seats[1]]),
        (list[Seat], SEATS, lambda seats: [seats[1], Seat(9)]),
        (list[Seat], SEATS, lambda _: [Seat(9)]),
        (frozenset[Seat], SEATS, lambda _: frozenset({Seat(8), Seat(9)})),
        (list[Cat | Dog], b'[{"type":"Cat","x":1}]', lambda _: [Dog()]),
    ],
    ids=["added too", "moved too", "removed too", "two of a set", "another class"],
)
def test_without_a_certain_heir_they_can_only_be_dropped(kind, stored, change):
    with pytest.raises(Refused, match=r"none can inherit them.*`inherit_unknown=False`"):
        inherited(kind, stored, change)
    assert all(item["row"] == item["x"] == 2 for item in inherited(kind, stored, change, False) if "x" in item)

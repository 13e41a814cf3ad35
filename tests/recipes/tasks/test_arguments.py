"""What the arguments of a task become in an item, and which function can read them."""

import inspect
import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from functools import partial, wraps
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest

from paxoskv import BadRequest, Item, Retry, Tasks, connect

if TYPE_CHECKING:
    from fractions import Fraction


@dataclass
class Line:
    sku: str
    count: int = 1


@dataclass
class SpecialLine(Line):
    note: str = ""


@dataclass
class Order:
    lines: list[Line]
    extra: dict[str, Any] = field(default_factory=dict)


class Invoice(pydantic.BaseModel):
    total: Decimal
    day: date = pydantic.Field(alias="Day")


class Sparse(msgspec.Struct, omit_defaults=True):
    size: int = 0


class Options(TypedDict):
    color: str


class Point(NamedTuple):
    x: int
    y: int


class Color(Enum):
    RED = "red"


class Loose(pydantic.BaseModel):
    extra: dict[str, Any] = {}
    tags: set[str] = set()
    cache: int = pydantic.Field(0, exclude=True)


class Price(pydantic.BaseModel):
    cents: Annotated[int, pydantic.AfterValidator(lambda euros: euros * 100)]


class Notes(TypedDict):
    any: Any


@dataclass(frozen=True)
class Group:
    name: str
    members: frozenset[int]


class Markup(str):
    def __str__(self):
        return self


class Count(int): ...


class Weight(float): ...


class Moment(datetime): ...


class Session: ...


NOW = datetime(2030, 1, 31, tzinfo=UTC)


def task_of(function):
    return Tasks(connect("a:1", wait=False), "name").task(function, name="t")


def taking(hint):
    def function(value):
        return value

    function.__annotations__ = {} if hint is None else {"value": hint}
    return function


def run(function, value):
    """Return the result of a worker that has this function as the task of an item."""
    tasks = Tasks(connect("a:1", wait=False), "name")
    tasks.task(function, name="t")
    return tasks._registry(Item(1, value))


def stored(**arguments):
    return json.dumps({"task": "t", "args": arguments}).encode()


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (str, "Zoë\n"),
        (int, 2**70),
        (bytes, b"\xff"),
        (float, 0.1),
        (Decimal, Decimal("9.90")),
        (datetime, NOW),
        (UUID, UUID(int=7)),
        (Color, Color.RED),
        (set[int], {1, 2}),
        (tuple[int, str], (1, "a")),
        (dict[int, date], {1: NOW.date()}),
        (Order | None, None),
        (Order, Order([Line("a", 2)], {"gift": [True]})),
        (list["Line"], [Line("a")]),
        ("Sparse", Sparse()),
        (Invoice | None, Invoice(total=Decimal(1), Day=NOW.date())),
        (Options, {"color": "red"}),
        (Point, Point(1, 2)),
        (Any, {"a": [1, None]}),
        (None, [1.5, "a"]),
    ],
    ids=str,
)
def test_an_argument_comes_back_with_its_type(hint, value):
    read = run(taking(hint), task_of(taking(hint)).call(value))
    assert (read, type(read)) == (value, type(value))


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (float, 1, 1.0),
        (Sequence[int], (1, 2), [1, 2]),
        (Collection[int], {1}, [1]),
        (Order, Order((Line("a"),)), Order([Line("a")])),
        (Loose, Loose(cache=7), Loose()),
        (str, Markup("<p>"), "<p>"),
        (dict[str, Any], {"body": Markup("<p>")}, {"body": "<p>"}),
        (int, Count(7), 7),
        (float, Weight(0.5), 0.5),
        (datetime, Moment(2030, 1, 31, tzinfo=UTC), NOW),
    ],
    ids=str,
)
def test_an_argument_that_stands_for_the_declared_type_comes_back_as_that(hint, value, expected):
    read = run(taking(hint), task_of(taking(hint)).call(value))
    assert (read, type(read)) == (expected, type(expected))


@pytest.mark.parametrize(
    ("hint", "make"),
    [
        (set[int], set),
        (list[frozenset[int]], lambda numbers: [frozenset(numbers), frozenset([1])]),
        (dict[str, Group], lambda numbers: {"b": Group("b", frozenset(numbers)), "a": Group("a", frozenset())}),
        (set[Group], lambda numbers: {Group(str(number), frozenset(numbers)) for number in numbers}),
        (Loose, lambda numbers: Loose(tags={str(number) for number in numbers})),
    ],
    ids=["alone", "list", "dict", "set", "model"],
)
def test_equal_sets_give_equal_items_in_whatever_order_a_process_holds_them(hint, make):
    numbers, task = range(0, 64 * 1024, 1024), task_of(taking(hint))  # They collide, so their order is that of adding.
    assert task.call(make(numbers)) == task.call(make(numbers[::-1]))
    assert run(taking(hint), task.call(make(numbers))) == make(numbers)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (str, 7),
        (str, "\ud800"),
        (int, "7"),
        (int, None),
        (float, float("nan")),
        (float | None, float("inf")),
        (Annotated[int, msgspec.Meta(gt=0)], 0),
        (Line, Order([])),
        (Line, SpecialLine("a", note="lost")),
        (Line, {"sku": "a", "colour": "lost"}),
        (Order, Order([Line(7)])),
        (Order, Order([], {"at": NOW})),
        (dict[str, Any], {"line": Line("a")}),
        (dict[str, Any], {"by number": {1: "a"}}),
        (Options, {"color": "red", "size": 1}),
        (dict[str, Any], {"ids": {1}}),
        (dict[str, Any], {"at": (1, 2)}),
        (dict[str, Any], {"at": Moment(2030, 1, 31, tzinfo=UTC)}),
        (list, [{1}]),
        (Order, Order([], {"ids": {1}})),
        (Loose, Loose(extra={"ids": {1}})),
        (Notes, {"any": {1}}),
        (Price, Price(cents=5)),
        (Any, NOW),
        (None, Line("a")),
        (None, (1, 2)),
        (None, {1: "a"}),
        (None, b"a"),
    ],
    ids=ascii,
)
def test_an_argument_that_would_not_come_back_is_refused_at_the_call(hint, value):
    with pytest.raises(BadRequest, match="wrong call of the task 't': the argument 'value' would not come back"):
        task_of(taking(hint)).call(value)


@pytest.mark.parametrize(("args", "kwargs"), [((), {}), ((1, 2), {}), ((1,), {"value": 1}), ((), {"vlaue": 1})])
def test_a_call_that_the_function_would_refuse_is_refused(args, kwargs):
    with pytest.raises(TypeError, match="wrong call of the task 't'"):
        task_of(taking(int)).call(*args, **kwargs)


@pytest.mark.parametrize("hint", [Path, "Fraction", object.__class__], ids=str)
def test_a_type_that_cannot_be_stored_is_named(hint):
    with pytest.raises(TypeError, match="the task 't' cannot be queued, because the parameter 'value'"):
        task_of(taking(hint)).call(1)


def test_an_item_is_plain_json_that_is_the_same_for_equal_calls():
    def send(to: str, line: Line, urgent: bool = False, **more: int) -> Fraction: ...

    task, expected = task_of(send), b'{"task":"t","args":{"to":"ana","line":{"sku":"a","count":1},"x":1,"y":2}}'
    assert task.call("ana", Line("a"), x=1, y=2) == task.call(y=2, x=1, line=Line("a"), to="ana") == expected


def test_every_kind_of_parameter_gets_its_argument():
    def function(first: int, second: int = 2, /, third: int = 3, *days: date, self: str = "", **lines: Line):
        return first, second, third, days, self, lines

    task = task_of(function)
    for args, kwargs in [((1,), {}), ((1,), {"third": 4}), ((1, 5, 6, NOW.date()), {"self": "a", "task": Line("b")})]:
        assert run(function, task.call(*args, **kwargs)) == function(*args, **kwargs) == task(*args, **kwargs)
    with pytest.raises(TypeError, match="'first' is also the name of a positional parameter"):
        task.call(1, first=Line("a"))


def test_methods_partials_decorated_and_generic_functions_are_tasks():
    class Mailer:
        def __call__(self, line: "Line"):  # noqa: UP037
            return line

    def two(first: int, line: "Line"):  # noqa: UP037
        return line

    def generic[T: Line](line: T):
        return line

    decorated = wraps(Mailer().__call__)(lambda *args, **kwargs: Mailer()(*args, **kwargs))
    for function in Mailer(), Mailer().__call__, partial(two, 1), decorated, generic:
        assert run(function, task_of(function).call(Line("a"))) == Line("a")


def test_a_decorator_may_fill_in_an_argument():
    def first(session: Session, line: Line):
        return session, line

    def last(line: Line, session: Session = None):
        return session, line

    def passing_on():
        return wraps(first)(lambda *args, **kwargs: first(session, *args, **kwargs))

    session, signed = Session(), passing_on()
    signed.__signature__ = inspect.signature(partial(first, session))
    declaring = wraps(first)(lambda line: first(session, line))
    outer = wraps(declaring)(lambda *args, **kwargs: declaring(*args, **kwargs))
    by_keyword = wraps(last)(lambda *args, **kwargs: last(*args, session=session, **kwargs))
    for function in declaring, outer, by_keyword, signed:
        assert run(function, task_of(function).call(Line("a"))) == (session, Line("a"))
    with pytest.raises(TypeError, match=r"the parameter 'session' .* If its decorator fills in a parameter"):
        task_of(passing_on()).call(Line("a"))
    with pytest.raises(TypeError, match="the parameter 'session' has a type that no typed view takes"):
        task_of(last).call(Line("a"), session)
    with pytest.raises(Retry, match="cannot read the argument 'session'"):
        run(last, stored(line={"sku": "a"}, session=1))


def test_a_wrapper_gets_the_arguments_in_a_way_that_it_takes():
    def send(line: Line, urgent: bool = False):
        return line, urgent

    for wrapper in lambda *args: send(*args), lambda one, **more: send(one, **more), lambda **all: send(**all):
        function = wraps(send)(wrapper)
        assert run(function, task_of(function).call(Line("a"))) == (Line("a"), False)


def test_a_worker_reads_the_calls_of_a_release_with_other_defaults_and_another_order():
    def function(urgent: bool = True, *, to: str, size: Sparse, **_removed):
        return urgent, to, size

    assert run(function, stored(to="ana", size={"size": 0}, old=[1])) == (True, "ana", Sparse())


@pytest.mark.parametrize(
    ("hint", "value", "reason"),
    [
        (int, stored(value=1, new=2), "it has no parameter 'new'"),
        (int, stored(renamed=1), "it has no parameter 'renamed'"),
        (int, stored(), "it needs the argument 'value'"),
        (int, stored(value="1"), "cannot read the argument 'value': Expected `int`"),
        (Color, stored(value="blue"), "cannot read the argument 'value'"),
        (Line, stored(value={"sku": "a", "new": 1}), "its type has no field 'new'"),
        (Order, stored(value={"lines": [{"sku": "a"}, {"sku": "b", "new": None}]}), "its type has no field 'new'"),
        (dict[str, Line], stored(value={"k": {"sku": "a", "new": 1}}), "its type has no field 'new'"),
        (Invoice, stored(value={"total": "1", "Day": "2030-01-31", "new": 1}), "its type has no field 'new'"),
        (Options, stored(value={"color": "red", "new": 1}), "its type has no field 'new'"),
        (Point, stored(value=[1, 2, 3]), "cannot read the argument 'value'"),
        (int, b'{"task":"t","args":{"value":1},"priority":1}', "unknown field `priority`"),
        (int, b'{"task":"t","args":[1]}', "Expected `object`"),
        (int, b'{"task":"t","args":{"\xff":1}}', "does not fit the call"),
        (int, b'{"task":"new"}', "this worker has no task 'new'"),
    ],
)
def test_a_call_of_another_release_returns_with_its_reason(hint, value, reason):
    with pytest.raises(Retry, match=reason):
        run(taking(hint), value)

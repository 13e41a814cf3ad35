"""How the values of settings are read and written, in each kind of class and beside pydantic-settings."""

import dataclasses
import enum
import itertools
import os
import random
import re
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pydantic_settings
import pytest
from hypothesis import given, settings as budget, strategies as st

from paxoskv.aio import Settings
from paxoskv.recipes.settings import last_valid_values
from paxoskv.recipes.settings.fields import Fields, Invalid

IS_LONG = bool(os.environ.get("PAXOSKV_LONG_TESTS"))
REFUSED = object()


class Colour(enum.Enum):
    RED = "red"


class Level(enum.IntEnum):
    LOW = 1


@dataclasses.dataclass(frozen=True)
class Part:
    name: str = "test"
    pool: int = 5
    is_on: bool = True


class Model(pydantic.BaseModel, strict=True):
    pool: int = 5


class Point(NamedTuple):
    x: int


def dataclass_of(**fields):
    defaults = {
        name: dataclasses.field(default_factory=lambda one=one: one[1]) for name, one in fields.items() if one[1:]
    }
    return dataclasses.make_dataclass(
        "One", [(name, one[0], defaults[name]) if one[1:] else (name, one[0]) for name, one in fields.items()]
    )


def struct_of(**fields):
    defaults = {name: msgspec.field(default_factory=lambda one=one: one[1]) for name, one in fields.items() if one[1:]}
    return msgspec.defstruct(
        "One", [(name, one[0], defaults[name]) if one[1:] else (name, one[0]) for name, one in fields.items()]
    )


def model_of(base=pydantic.BaseModel, /, **fields):
    return pydantic.create_model("One", __base__=base, **{name: (*one, ...)[:2] for name, one in fields.items()})


MAKERS = [dataclass_of, struct_of, model_of]
each_kind = pytest.mark.parametrize("make", MAKERS)

VALUES = [
    (str, b'"quoted" ', '"quoted" '),
    (str, b"@json 5", "@json 5"),
    (str | None, b"null", None),
    (str | None, b"None", "None"),
    (str | None, b'@json "null"', "null"),
    (int | None, b"None", None),
    (int | str, b"5", "5"),
    (int | str, b"@json 5", 5),
    (Any, b"true", "true"),
    (int, b"5\n", 5),
    (float, b"5", 5.0),
    (bool, b"False", False),
    (bool, b"\xef\xbb\xbfOff\r\n", False),
    (bool, "no\r\n".encode("utf-16"), False),
    (bool | str, b"false", False),
    (bool | str, b"no", "no"),
    (list[str] | str, b'["a"]', ["a"]),
    (list[str] | str, b"[1]", "[1]"),
    (list[bool], b'["yes", 0]', [True, False]),
    (bytes, b"\xff1", b"\xff1"),
    (Colour, b"red\n", Colour.RED),
    (Path, b"2024", Path("2024")),
    (Path | None, b"/srv\r\n", Path("/srv")),
    (date, b"2030-01-02", date(2030, 1, 2)),
    (time, b"09:30", time(9, 30)),
    (timedelta, b"90", timedelta(seconds=90)),
    (IPv4Address | IPv6Address, b"::1", IPv6Address("::1")),
    (re.Pattern[str], b"[5]", re.compile("[5]")),
    (ZoneInfo, b"UTC", ZoneInfo("UTC")),
    (tuple[str, ...], b'["a"]', ("a",)),
    (Point, b"[1]", Point(1)),
    (dict[int, bool], b'{"1": true}', {1: True}),
    (Part, b'{"is_on": "off"}', Part(is_on=False)),
    (Model, b'{"pool": 2}', Model(pool=2)),
]


@each_kind
def test_values_are_read_as_a_person_would_type_them(make):
    read = [Fields(make(field=(annotation,))).build({"field": raw}).field for annotation, raw, _ in VALUES]
    assert [(type(one), one) for one in read] == [(type(expected), expected) for *_, expected in VALUES]


@each_kind
@pytest.mark.filterwarnings("ignore:Possible:FutureWarning")  # of odd patterns
def test_any_bytes_give_settings_or_name_the_key(make):
    all_fields = [Fields(make(field=(annotation,))) for annotation in {annotation for annotation, *_ in VALUES}]

    def build(raw):
        for fields in all_fields:
            fields.ignored("field", raw, ())
            try:
                fields.build({"field": raw})
            except Invalid as error:
                assert error.keys == {"field"}  # noqa: PT017 - success is as good

    raws = st.binary() | st.text('[]{}",:019e.-truenlPDT /(').map(str.encode)
    budget(max_examples=2000 if IS_LONG else 30, deadline=None)(given(raws)(build))()
    for raw in b"[" * 10**5, b"9" * 10**5, b"[" * 400 + b"]" * 400:
        build(raw)


# Beside pydantic-settings

TYPES = [
    *(bool, int, float, str, Decimal, time, date, datetime, timedelta, UUID, Path, Colour, Level, Literal["on", "a"]),
    *(IPv4Address, IPv4Network, re.Pattern, ZoneInfo, int | None, str | None, bool | None, int | str, bool | str),
    *(list[int], list[bool], list[str], list[str] | str, set[int], tuple[int, str], dict[str, int], Part),
]
TEXTS = [
    *("", "a", "red", "true", "False", "yes", "NO", "on", "off", "t", "n", " off\n", "null", "None", '"1"', '"red"'),
    *("0", "1", "2", "-7", "+5", "007", "1_000", "5.0", "1.0", ".5", "5.", "1e3", "inf", "0x10", "1,5", "86400"),
    *("09:30", "9:30", "09:30:15", "09:30Z", "09:30+01:00", "25:00", "-01:30:00", "1d", "2 days, 01:00:00", "5m"),
    *("PT5M", "P1Y", "P2W", "2030-01-02", "2030-01-02T09:30", "2030-01-02 09:30:00Z", "2030-01-02T00:00:00"),
    *("1700000000000", "10.0.0.1", "10.0.0.0/8", "UTC", "Nowhere/Else", "(", str(UUID(int=7)), "[]", "[1, 2]"),
    *('["1", "a"]', '["yes", 0]', "[true]", "[1,", "{}", '{"pool": "7"}', '{"is_on": "off"}', '{"pool": []}'),
]


def why_it_differs(annotation, text, ours, theirs, make):
    """Return the reason for a difference from pydantic-settings, or None if there is none that we intend."""
    reasons = {
        "null is None, for which it needs an option": text in ("null", "None") and ours is None,
        "JSON of a boolean goes to the member that takes it": annotation == bool | str and text == "true",
        "JSON of a list does so in a folder too": annotation == list[str] | str and isinstance(ours, list),
        "msgspec has always read an infinite decimal": annotation is Decimal and text == "inf" and make is not model_of,
        "a line end or a space around anything but text is dropped": text != text.strip() and theirs is REFUSED,
        "a path drops its final line end": annotation is Path and ours == Path(text.removesuffix("\n")),
        "JSON works for every type that does not accept it as text": theirs is REFUSED and is_json(text),
        "text that is JSON for no member of a union stays text": annotation == list[str] | str and ours == text,
        "a number is no time of day, although models have always taken it": (
            annotation is time and ours is REFUSED and make is not model_of and ":" not in text
        ),
        "a number is a Unix time only as JSON writes it": (
            annotation in (date, datetime) and ours is REFUSED and re.fullmatch(r"[+.0]\d+|\d\.", text)
        ),
    }
    return next((reason for reason, holds in reasons.items() if holds), None)


def is_json(text):
    try:
        msgspec.json.decode(text)
    except ValueError:
        return False
    return True


def read_by_us(fields, name, texts):
    try:
        return getattr(fields.build({key: text.encode() for key, text in texts.items()}), name)
    except Invalid:
        return REFUSED


class Reference(pydantic_settings.BaseSettings, env_prefix="reference_", env_nested_delimiter="/"):
    """Reads the environment."""


def read_by_reference(kind, name, texts, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", {f"reference_{key}": text for key, text in texts.items()})
        try:
            return getattr(kind(), name)
        except ValueError:
            return REFUSED


@pytest.mark.parametrize("seed", range(20 if IS_LONG else 1))
def test_random_classes_read_what_pydantic_settings_reads(seed, monkeypatch):
    rng, unexplained = random.Random(seed), []
    for annotation in TYPES:
        outer, key = rng.choice([(annotation, "field"), (dataclass_of(inner=(annotation,)), "field/inner")])
        others = {f"other{at}": (rng.choice(TYPES) | None, None) for at in range(rng.randrange(3))}
        reference = model_of(Reference, field=(outer,))
        all_fields = {make: Fields(make(field=(outer,), **others)) for make in MAKERS}
        for text in TEXTS if IS_LONG else rng.sample(TEXTS, 20):
            theirs = read_by_reference(reference, "field", {key: text}, monkeypatch)
            for make, fields in all_fields.items():
                pair = [getattr(one, "inner", one) for one in (read_by_us(fields, "field", {key: text}), theirs)]
                if pair[0] != pair[1] and not why_it_differs(annotation, text, *pair, make):
                    unexplained.append((annotation, key, text, make.__name__, *pair))
    assert not unexplained, "\n".join(map(repr, unexplained))


# Writing

WORDS = st.text() | st.sampled_from(["null", "true", "5", "[]", '"a"', '@json "a"', "@json 5", " null\n", "\ufeffa"])
ANY_JSON = st.recursive(st.none() | st.booleans() | st.integers() | WORDS, st.lists, max_leaves=3)
WRITTEN = {
    **{kind: st.from_type(kind) for kind in (bool, int, bytes, date, time, datetime, timedelta, UUID, Colour, Level)},
    **{kind: st.from_type(kind) for kind in (IPv4Network, Part, dict[int, Part], frozenset[int], tuple[int, str])},
    float: st.floats(allow_nan=False),
    list[float]: st.lists(st.floats(allow_nan=False)),
    Decimal: st.decimals(allow_nan=False, allow_infinity=False),
    str: WORDS,
    str | None: WORDS | st.none(),
    bytes | None: st.binary() | st.none() | WORDS.map(str.encode),
    int | bool | str | list[str] | None: st.integers() | st.booleans() | WORDS | st.lists(WORDS) | st.none(),
    Any: ANY_JSON,
    Path | None: WORDS.map(Path) | st.none(),
    ZoneInfo: st.just(ZoneInfo("UTC")),
    re.Pattern: st.sampled_from([re.compile("5"), re.compile("(?i)[a]")]),
}


def written_and_read(fields, **values):
    writes, _ = last_valid_values.update(fields, last_valid_values.Stored({}, {}, 0), values, {})
    return fields.build(writes)


@each_kind
def test_every_value_of_a_type_is_read_back(make):
    names = {f"field{at}": annotation for at, annotation in enumerate(WRITTEN)}
    fields = Fields(make(**{name: (annotation,) for name, annotation in names.items()}))

    @budget(max_examples=1500 if IS_LONG else 40, deadline=None)
    @given(st.fixed_dictionaries({name: WRITTEN[annotation] for name, annotation in names.items()}))
    def check(values):
        read = written_and_read(fields, **values)
        for name, value in values.items():
            assert (type(getattr(read, name)), getattr(read, name)) == (type(value), value), names[name]

    check()


@each_kind
def test_a_value_that_would_be_read_back_as_another_is_refused(make):
    with pytest.raises(Invalid, match="`date` would be read back as `str`"):
        written_and_read(Fields(make(field=(date | str,))), field=date(2030, 1, 2))


def test_secrets_urls_and_flags_are_written():
    kind = model_of(key=(pydantic.SecretStr,), url=(pydantic.HttpUrl,), pattern=(re.Pattern,))
    values = {"key": pydantic.SecretStr("12345"), "url": pydantic.HttpUrl("http://a/")}
    read = written_and_read(Fields(kind), **values, pattern=re.compile("a b", re.IGNORECASE | re.VERBOSE))
    assert (read.key, read.url, bool(read.pattern.fullmatch("AB"))) == (*values.values(), True)


# Folders, aliases and defaults


@each_kind
def test_a_key_in_a_folder_changes_one_part_of_the_default_or_of_the_whole_object(make):
    fields = Fields(
        make(db=(Part | None, Part("orders", 50)), all=(dict[str, Part], {"a": Part("a")}), any=(dict[str, Any], {}))
    )
    assert fields.build({"db/is_on": b"no"}).db == Part("orders", 50, False)
    assert fields.build({"db/is_on": b"no", "db": b'{"pool": 1}'}).db == Part("test", 1, False)
    assert fields.build({"all/a/pool": b"1", "all/b/name": b"2"}).all == {"a": Part("a", 1), "b": Part("2")}
    assert fields.build({"any/a/b": b"1", "any/c": b"d"}).any == {"a": {"b": 1}, "c": "d"}
    with pytest.raises(Invalid) as caught:
        fields.build({"db/pool": b"x", "db/name": b"x", "all": b'{"a": {"pool": "x"}}', "all/a/name": b"x"})
    assert caught.value.keys == {"db/pool", "all"}


@each_kind
def test_a_name_that_is_no_field_is_reported_at_every_depth(make):
    fields = Fields(make(db=(Part,), all=(dict[str, list[Part]],), routes=(dict[str, int],)))
    for key in "bd", "db/hots", "db/pool/deeper":
        assert fields.ignored(key, b"1", ()) == ["is ignored: One has no such field"]
    assert fields.ignored("all", b'{"a": [{"hots": 1}]}', ()) == ["has the name 'a/0/hots', which is no field"]
    assert fields.ignored("routes/api/v1", b"1", ()) == fields.ignored("db/", b"", ()) == []


def test_tagged_structs_in_a_folder():
    cat, dog = (msgspec.defstruct(name, [("age", int, 1)], tag=True, frozen=True) for name in ("Cat", "Dog"))
    fields = Fields(dataclass_of(pet=(cat | dog, dog())))
    assert fields.build({"pet/age": b"2"}).pet == dog(2)
    assert fields.build({"pet/type": b"Cat"}).pet == written_and_read(fields, pet=cat()).pet == cat()


def test_every_alias_is_a_key():
    class Aliased(pydantic.BaseModel, populate_by_name=True):
        url: str = pydantic.Field("none", validation_alias=pydantic.AliasChoices("new", "old", "a/b"))
        host: str = pydantic.Field("none", validation_alias=pydantic.AliasPath("db", "host"))

    fields = Fields(Aliased)
    assert [fields.build({key: b"1"}).url for key in ("new", "old", "a/b", "url")] == ["1"] * 4
    assert fields.build({"db/host": b"1"}).host == fields.build({"db": b'{"host": "1"}'}).host == "1"
    assert fields.ignored("old", b"1", {"old", "new"}) == ["is ignored: 'new' sets the same field"]
    assert fields.change({"url": "1", "host": "2"}, {"old"}) == {"old": None, "new": b"1", "db/host": b"2"}


def test_constraints_hold_and_secrets_stay_out_of_messages():
    class Renamed(msgspec.Struct, rename="kebab"):
        max_size: Annotated[int, msgspec.Meta(gt=0)] = 1
        hosts: Annotated[list[str], msgspec.Meta(min_length=1)] | None = None

    class Aliased(pydantic.BaseModel):
        password: pydantic.SecretStr = pydantic.Field(alias="db-password", min_length=5)

    for key, raw in ("max-size", b"0"), ("max-size", b"00"), ("hosts", b"[]"):
        with pytest.raises(Invalid, match=">= 1"):
            Fields(Renamed).build({key: raw})
    assert Fields(Aliased).build({"db-password": b"12345"}).password.get_secret_value() == "12345"
    with pytest.raises(Invalid, match="db-password") as caught:
        Fields(Aliased).build({"db-password": b"9876"})
    assert "9876" not in str(caught.value)


def test_a_default_factory_runs_once():
    count = itertools.count().__next__
    kinds = [
        dataclasses.make_dataclass("One", [("a", int), ("id", int, dataclasses.field(default_factory=count))]),
        msgspec.defstruct("One", [("a", int), ("id", int, msgspec.field(default_factory=count))]),
        model_of(a=(int,), id=(int, pydantic.Field(default_factory=count))),
        model_of(Reference, a=(int,), id=(int, pydantic.Field(default_factory=count))),
    ]
    for expected, fields in enumerate(map(Fields, kinds)):
        assert [fields.build({"a": raw}).id for raw in (b"1", b"2", b"3")] == [expected] * 3


def test_a_validator_of_a_model_never_sees_a_default_and_the_default_stays():
    split = pydantic.BeforeValidator(lambda text: text.split(","))
    count = itertools.count()
    default = pydantic.Field(default_factory=lambda: [str(next(count))])
    fields = Fields(model_of(hosts=(Annotated[list[str], split], default)))
    assert [fields.build(values).hosts for values in ({}, {"hosts": b"a,b"}, {})] == [["0"], ["a", "b"], ["0"]]


class Lenient(pydantic.BaseModel, arbitrary_types_allowed=True):
    """Takes any class as the type of a field."""


@pytest.mark.parametrize("make", [dataclass_of, struct_of, lambda **fields: model_of(Lenient, **fields)])
async def test_a_type_that_cannot_be_read_is_reported_at_the_start(kv, make, caplog):
    with pytest.raises(TypeError, match=r"One\.dice cannot be read: Random"):
        Settings(kv, "config/", make(dice=(random.Random,)))
    async with Settings(kv, "config/", make(dice=(list[random.Random], []))):
        assert caplog.messages == ["One.dice cannot be read: Random has no form as text"]

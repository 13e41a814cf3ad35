"""Each spelling of a single value in a class without pydantic, and the text that a value is written as."""

from __future__ import annotations

import dataclasses
import enum
import re
from datetime import UTC, date, datetime, time, timedelta, timezone
from ipaddress import IPv4Address, IPv6Interface
from pathlib import Path
from typing import Any, Literal
from zoneinfo import ZoneInfo

import pytest

from paxoskv.recipes.settings.fields import Fields, Invalid

REFUSED = "refused"


class Level(enum.IntEnum):
    LOW = 1


def fields_of(annotation):
    return Fields(dataclasses.make_dataclass("One", [("field", annotation)]))


SPELLINGS = {
    bool: {
        **dict.fromkeys(("TRUE", "yes", "On", "t", "y", "1", "1.0", '"on"'), True),
        **dict.fromkeys(("False", "NO", "off", "f", "n", "0", "0.0"), False),
        **dict.fromkeys(("", "2", "maybe", "null", "[]"), REFUSED),
    },
    int: {"+5": 5, "007": 7, "1_000": 1000, "5.0": 5, "+5.00": 5, "1e3": 1000}
    | dict.fromkeys(("5.5", "+5.01", "\u0663", "0x10", ""), REFUSED),
    float: {".5": 0.5, "5.": 5.0, "+1_0": 10.0, "-inf": float("-inf"), "\u0663": REFUSED, "1,5": REFUSED},
    Level: {"1": Level.LOW, "01": Level.LOW, "2": REFUSED},
    time: {"09:30Z": time(9, 30, tzinfo=UTC), "09:30-01:00": time(9, 30, tzinfo=timezone(-timedelta(hours=1)))}
    | dict.fromkeys(("9:30", "25:00", "930", "09:30 pm"), REFUSED),
    datetime: {
        "2030-01-02": datetime(2030, 1, 2),
        **dict.fromkeys(("2030-01-02T09:30", "2030-01-02t09:30", "2030-01-02_09:30"), datetime(2030, 1, 2, 9, 30)),
        "2030-01-02 09:30z": datetime(2030, 1, 2, 9, 30, tzinfo=UTC),
        "1700000000000": datetime(2023, 11, 14, 22, 13, 20, tzinfo=UTC),
        "-1700000000000": datetime(1916, 2, 18, 1, 46, 40, tzinfo=UTC),
        **dict.fromkeys(("true", "2030-01-02x09:30", "2030-01-02T", "1e300"), REFUSED),
    },
    date: {
        **dict.fromkeys(("2030-01-02T00:00:00", "2030-01-02 00:00", "1893542400", "1893542400000"), date(2030, 1, 2)),
        **dict.fromkeys(("2030-01-02T00:00:01", "1893542401", "2030-02-30"), REFUSED),
    },
    timedelta: {
        "P1Y2M3W4DT5H": timedelta(days=365 + 60 + 21 + 4, hours=5),
        "-P1W": timedelta(days=-7),
        "1D": timedelta(days=1),
        "2 days, 01:02:03.5": timedelta(days=2, hours=1, minutes=2, seconds=3.5),
        "-01:30": timedelta(minutes=-90),
        "+100:00": timedelta(hours=100),
        **dict.fromkeys(("", "-", "P", "1:30", "01:60", "01:00:60", "5m", "9" * 20 + "d"), REFUSED),
    },
    IPv6Interface: {"::1/64": IPv6Interface("::1/64"), "5": REFUSED},
    IPv4Address | None: {"10.0.0.1": IPv4Address("10.0.0.1"), "NULL": None, "5": REFUSED},
    re.Pattern: {"(": REFUSED},
    ZoneInfo: {"Nowhere/Else": REFUSED, "": REFUSED},
    Literal["a", 5]: {"a\n": "a", "5": 5, "b": REFUSED},
    Literal[True, "true"] | None: {"true": True, "null": None},
    str: {" a\n": " a\n", "null": "null", "[1]": "[1]"},
    bytes: {"null": b"null", '@json "a"': b'@json "a"'},
    bytes | None: {"null": None, '@json "null"': b"null", "@json {": b"@json {"},
    dict[str, int] | str: {'{"a": 1}': {"a": 1}, '{"a": "b"}': '{"a": "b"}', '"a"': '"a"'},
}


@pytest.mark.parametrize("annotation", SPELLINGS, ids=str)
def test_a_text_is_read_as_its_value_or_is_refused(annotation):
    def read(text):
        try:
            return fields.build({"field": text.encode()}).field
        except Invalid as error:
            return REFUSED if error.keys == {"field"} else error

    fields, expected = fields_of(annotation), SPELLINGS[annotation]
    assert {text: repr(read(text)) for text in expected} == {text: repr(value) for text, value in expected.items()}


@pytest.mark.parametrize(
    ("annotation", "raw", "words"),
    [
        (bool, b"maybe", "Expected true, false, yes, no"),
        (int | None, b"many", "^Expected `int`, got `str`$"),
        (int | date, b"many", "`int`.*, or: .*date"),
        (str, b"\xff", "not UTF-8"),
        (ZoneInfo, b"[]", "Expected `str`, got `list`"),
        (list[int], b'[1, "a"]', "^1: Expected `int`"),
    ],
)
def test_a_refusal_says_what_was_expected(annotation, raw, words):
    with pytest.raises(Invalid) as caught:
        fields_of(annotation).build({"field": raw})
    assert re.search(words, caught.value.faults[0].message)


def test_text_with_either_mark_of_utf_16_is_read():
    raws = ["\ufeffé".encode(name) for name in ("utf-16-le", "utf-16-be")]
    assert [fields_of(str).build({"field": raw}).field for raw in raws] == ["é", "é"]


@pytest.mark.parametrize(
    ("annotation", "value", "raw"),
    [
        (str, "5", b"5"),
        (int, "5", b"5"),
        (bool, True, b"true"),
        (float, float("inf"), b"inf"),
        (Level, Level.LOW, b"1"),
        (Path, Path("a/b"), b"a/b"),
        (bytes, b"\xff", b"\xff"),
        (bytes | None, b"null", b'@json "null"'),
        (int | str, 5, b"@json 5"),
        (Any, True, b"@json true"),
        (list[str], ["é"], '["é"]'.encode()),
        (list[bytes], [bytearray(b"\xff")], b'["/w=="]'),
        (dict[bool, Level], {True: Level.LOW}, b'{"true": 1}'),
        (re.Pattern, re.compile("a", re.A | re.M | re.S), b"(?ams)a"),
        (re.Pattern, re.compile("(?i)a"), b"(?i)a"),
        (re.Pattern, re.compile("(?:a|b)c", re.I), b"(?i)(?:a|b)c"),
        (re.Pattern, re.compile("(?x)a b"), b"(?x)a b"),
    ],
)
def test_a_value_is_written_in_its_plainest_form(annotation, value, raw):
    assert fields_of(annotation).change({"field": value}, ()) == {"field": raw}

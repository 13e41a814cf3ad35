"""Keys and values as people read them, and as the page sends them back."""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.kv.key_records import DEADLINE
from paxoskv.web.entry_encoding import BadId, exact, from_id, is_holder, name, readable, to_id


@pytest.mark.parametrize(
    ("data", "shown"),
    [
        (b"", []),
        (b"<b>", ["<b>"]),
        ("a\u202eb".encode(), ["a", "\\u{202e}", "b"]),
        (b"\x00\x1b[31mred", ["", "\\x00\\x1b", "[31mred"]),
        (b"line\n\tnext\r", ["line\n\tnext", "\\x0d"]),
        (b"caf\xe9", ["caf", "\\xe9"]),
        ("שלום 👩\u200d💻".encode(), ["שלום 👩\u200d💻"]),
        ("\ufeff\u2066x".encode(), ["", "\\u{feff}\\u{2066}", "x"]),
        ("\ue000\ue001".encode(), ["", "\\u{e000}\\u{e001}"]),
    ],
)
def test_bytes_are_shown_as_text_that_does_nothing(data: bytes, shown: list[str]) -> None:
    assert readable(data, 100) == shown


def test_a_cut_goes_through_no_character() -> None:
    assert readable("éé".encode(), 3) == ["é"]
    assert readable(b"\xc3", 3) == ["", "\\xc3"]


@pytest.mark.parametrize(
    ("key", "shown"),
    [
        (b"a b", ["a b"]),
        (b"a  b", ["a", "\\x20\\x20", "b"]),
        (b" a ", ["", "\\x20", "a", "\\x20"]),
        (b"a\nb\tc", ["a", "\\n", "b", "\\t", "c"]),
        ("a\u00a0b\u3000".encode(), ["a", "\\u{a0}", "b", "\\u{3000}"]),
        ("👩\u200d💻".encode(), ["👩\u200d💻"]),
        (b"\xff\x00", ["", "\\xff\\x00"]),
        (b"x" * 4096, ["x" * 4096]),
    ],
)
def test_a_name_is_told_whole_and_shows_what_could_be_overlooked(key: bytes, shown: list[str]) -> None:
    assert name(key) == shown


def test_names_that_differ_look_different() -> None:
    random = Random(7)
    pieces = [
        b" ",
        b"a",
        b"\n",
        b"\\n",
        b"\xc3",
        b"\xa9",
        b"\xff",
        "\u00a0".encode(),
        b"\\xff",
        b"\x00",
        "\ue000".encode(),
    ]
    keys = {b"".join(random.choices(pieces, k=random.randrange(6))) for _ in range(5_000)}
    assert len({tuple(name(key)) for key in keys}) == len(keys)


def test_only_valid_utf8_has_an_exact_text() -> None:
    assert (exact("é\n ".encode()), exact(b""), exact(b"\xff")) == ("é\n ", "", None)


@pytest.mark.parametrize("key", [b"", b"k", b"\xff\xfe", b"a/b?c", bytes(range(256))])
def test_a_key_comes_back_as_it_left(key: bytes) -> None:
    assert from_id(to_id(key)) == key


@pytest.mark.parametrize("text", ["a", "é", "*" * 5])
def test_a_malformed_id_is_refused(text: str) -> None:
    with pytest.raises(BadId):
        from_id(text)


@pytest.mark.parametrize(
    ("key", "lease", "expected"),
    [
        (b"a/.lock/7", 0, True),
        (b"a/.job/7", 7, True),
        (b"a/.job.done/last", 0, False),
        (b"a/.queue/claims/1", 7, True),
        (b"a/.queue/claims/1", DEADLINE + 1, False),
        (b"a/.partitioner/parts/x", 7, True),
        (b"a/0123456789abcdef", 7, True),
        (b"a/0123456789abcdef", 0, False),
        (b"etcd/123456789a", 0x123456789A, True),
        (b"jobs/7", 7, False),
    ],
)
def test_the_keys_of_holders_are_told_from_data(key: bytes, lease: int, expected: bool) -> None:
    assert is_holder(key, lease) is expected

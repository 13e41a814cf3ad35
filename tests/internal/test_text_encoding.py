"""Text files, as editors of all systems save them."""

from __future__ import annotations

import io
import os
import re
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import given, strategies as st

import paxoskv
from paxoskv.internal import text_encoding
from paxoskv.internal.text_encoding import NotText, bounded_lines, to_utf8, utf8_lines

TEXT = "put gruß „hallo“\nput b 2\n\nget a"
MARKED = ["utf-8-sig", "utf-16", "utf-32"]
UNMARKED = ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"]


@pytest.mark.parametrize("encoding", MARKED + UNMARKED)
def test_the_encoding_of_a_file_is_detected(encoding: str) -> None:
    data = TEXT.encode(encoding)
    assert to_utf8(data) == TEXT.encode()
    assert list(utf8_lines(io.BytesIO(data))) == TEXT.encode().splitlines(keepends=True)


def test_lines_of_an_old_mac_are_lines() -> None:
    data = TEXT.replace("\n", "\r").encode()
    assert to_utf8(data) == TEXT.encode()
    assert list(utf8_lines(io.BytesIO(data))) == TEXT.encode().splitlines(keepends=True)


@pytest.mark.parametrize(
    ("data", "complaint"),
    [
        (
            b"a\nb\nput k \x93x\x94\n",
            "line 3: the byte 0x93 ('“' in Windows-1252) is not valid UTF-8: save the file as UTF-8",
        ),
        (b"a\n\x81\n", "line 2: the byte 0x81 is not valid UTF-8: save the file as UTF-8"),
        ("a\nb\n".encode("utf-16") + b"x", "line 3: the file starts as UTF-16 but is invalid here (truncated data)"),
    ],
)
def test_an_encoding_error_names_its_line(data: bytes, complaint: str) -> None:
    with pytest.raises(NotText) as whole:
        to_utf8(data)
    with pytest.raises(NotText) as by_line:
        list(utf8_lines(io.BytesIO(data)))
    assert str(whole.value).startswith(complaint)
    assert str(by_line.value) == str(whole.value)


@given(st.binary())
def test_any_file_is_utf8_or_refused(data: bytes) -> None:
    for read in (to_utf8, lambda data: b"".join(utf8_lines(io.BytesIO(data)))):
        try:
            read(data).decode()
        except NotText as error:
            assert 1 <= error.line <= data.count(b"\n") + 1  # noqa: PT017 - the other outcome


def test_text_files_are_read_only_through_this_module() -> None:
    """Only our own manual and what the system tells may be read in another way."""
    sources = Path(paxoskv.__file__).parent
    reads = re.compile(r"(?<!stat\"\))\.read_text\(|\b(?:tomllib|json)\.load\(")
    found = [
        str(path.relative_to(sources))
        for package in ("verification/checker", "cli", "client", "node")
        for path in sorted((sources / package).rglob("*.py"))
        if reads.search(path.read_text(encoding="utf-8"))
    ]
    assert found == ["cli/docs.py", "node/runtime/cgroups.py", "node/runtime/ports.py"]


def test_a_line_is_there_as_soon_as_it_is_written() -> None:
    """A program may write a command, wait for its result, and then write the next."""
    reader, writer = os.pipe()
    with open(reader, "rb") as read, open(writer, "wb", buffering=0) as write:
        lines = utf8_lines(read)
        for line in (b"get a\n", b"get b\n"):
            write.write(line)
            assert next(lines) == line


@pytest.mark.parametrize("typed", [b"", b"one", b"one\n", b"one\ntwo"])
def test_the_end_of_a_terminal_is_asked_for_once(typed: bytes) -> None:
    """It took two Ctrl-D to leave, and what was typed between them counted."""

    class Terminal(io.BytesIO):
        has_ended = False

        def readline(self, size: int | None = -1, /) -> bytes:
            assert not self.has_ended, "it would wait for more"
            line = super().readline(size)
            self.has_ended = not line.endswith(b"\n")
            return line

        def read(self, size: int | None = -1, /) -> bytes:
            raise AssertionError("it would wait for more")

    assert b"".join(utf8_lines(Terminal(typed))) == typed


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_the_bound_is_for_a_line_and_not_for_the_file(monkeypatch: pytest.MonkeyPatch, encoding: str) -> None:
    monkeypatch.setattr(text_encoding, "LINE_BYTES_MAX", 100)
    monkeypatch.setattr(text_encoding, "_WHOLE_BYTES_MAX", 10)
    line = "put \u010a \U0001f40a\r\n"  # In UTF-16, both characters contain the byte of a line break.
    assert list(bounded_lines(io.BytesIO((line * 50).encode(encoding)))) == [line.encode()] * 50
    with pytest.raises(NotText, match="read at once"):
        list(bounded_lines(io.BytesIO((line + "x" * 101).encode(encoding))))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_no_line_of_a_truncated_script_is_yielded(encoding: str) -> None:
    lines = bounded_lines(io.BytesIO(("put a 1\n" * 50_000).encode(encoding)[:-1]))
    with pytest.raises(NotText, match=r"line 50000: .* truncated"):
        next(lines)


def test_a_binary_file_that_begins_like_utf_16_is_not_read_to_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(text_encoding, "_WHOLE_BYTES_MAX", 100)
    file = io.BytesIO(b"\0a\0\n" + b"\xdc\0\0\n" * 100_000)
    with pytest.raises(NotText, match="line 2: the file starts as UTF-16"):
        list(bounded_lines(file))
    assert file.tell() < 100_000


@pytest.mark.parametrize("encoding", MARKED + UNMARKED)
def test_the_lines_of_a_large_file_are_yielded_before_it_is_read_to_its_end(
    monkeypatch: pytest.MonkeyPatch, encoding: str
) -> None:
    monkeypatch.setattr(text_encoding, "_WHOLE_BYTES_MAX", 100)
    line = "put \u010a \U0001f40a\r\n"
    file = io.BytesIO((line * 50_000).encode(encoding))
    lines = bounded_lines(file)
    assert (next(lines), file.tell() < 100_000) == (line.encode(), True)
    assert list(lines) == [line.encode()] * 49_999


def test_a_line_is_bounded_even_if_each_character_has_the_byte_of_a_line_break(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(text_encoding, "LINE_BYTES_MAX", 100)
    monkeypatch.setattr(text_encoding, "_WHOLE_BYTES_MAX", 10)
    with pytest.raises(NotText, match=r"line 2: .* read at once"):
        list(bounded_lines(io.BytesIO(("a\n" + "\u010a" * 100).encode("utf-16"))))


@given(st.text("a\r\n\u010a\U0001f40a"), st.sampled_from(MARKED + UNMARKED), st.binary(max_size=4), st.integers(1, 9))
def test_reading_in_chunks_gives_the_same_lines_and_errors(text: str, encoding: str, end: bytes, size: int) -> None:
    def outcome(read) -> list[bytes] | str:
        try:
            return list(read(io.BytesIO(f"ab{text}".encode(encoding) + end)))
        except NotText as error:
            return str(error)

    with patch.multiple(text_encoding, _CHUNK_BYTES=size, _WHOLE_BYTES_MAX=size):
        assert outcome(bounded_lines) == outcome(utf8_lines)

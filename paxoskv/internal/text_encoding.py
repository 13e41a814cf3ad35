"""Converts text files to UTF-8, whatever their byte-order mark, Unicode encoding or line endings.

All text input passes through here. The encoding is detected from the byte-order mark, or from the zero bytes that only
UTF-16 and UTF-32 have among the first four. Anything else must be UTF-8. Legacy code pages cannot be detected and are
rejected, because a wrong guess would silently change the text.
"""

from __future__ import annotations

import codecs
import io
import json
import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, count
from typing import IO, Any, Protocol

UTF_8 = ("utf-8", "utf-8-sig")
LINE_BYTES_MAX = 256 << 20
_WHOLE_BYTES_MAX = 16 << 20
"""A smaller file in UTF-16 or UTF-32 is converted as a whole, so that no line of a damaged script is run."""
_CHUNK_BYTES = 64 << 10
TYPOGRAPHIC_QUOTES = "“”„‟‘‚‛«»"
"""The characters that editors substitute for " and '. The character ’ is omitted, because it is usually an apostrophe.
"""


class NotText(ValueError):
    """The data is not text in a detectable encoding. problem: the message without the line. line: counted from 1."""

    def __init__(self, problem: str, line: int) -> None:
        super().__init__(f"line {line}: {problem}")
        self.problem = problem
        self.line = line


def to_utf8(data: bytes) -> bytes:
    """Return the text of a whole file. Raises: NotText."""
    encoding = json.detect_encoding(data)
    text = data.removeprefix(codecs.BOM_UTF8) if encoding in UTF_8 else _decoded(data, encoding).encode()
    _check(text)
    return text if b"\n" in text else text.replace(b"\r", b"\n")  # classic Mac OS line endings


class Readable(Protocol):
    """The methods of a binary file that this module uses."""

    def readline(self) -> bytes:
        """Return the next line, b"" at the end."""

    def read(self) -> bytes:
        """Return the rest."""


def utf8_lines(file: Readable) -> Iterator[bytes]:
    """Yield the lines of a file with their endings, each as soon as it arrives: a user may be typing them.

    Raises: NotText.
    """
    first = file.readline()
    if _is_wide(first):
        yield from io.BytesIO(to_utf8(first + file.read()))
    else:
        yield from _lines_from(first, file.readline)


def bounded_lines(file: IO[bytes]) -> Iterator[bytes]:
    """Like `utf8_lines`, for a file that may be huge or endless. Raises: NotText, also for a line that never ends."""
    numbers = count(1)

    def readline() -> bytes:
        line = file.readline(LINE_BYTES_MAX + 1)
        _check_length(len(line), next(numbers))
        return line

    first = readline()
    if not _is_wide(first):
        yield from _lines_from(first, readline)
    elif len(beginning := first + file.read(_WHOLE_BYTES_MAX)) < _WHOLE_BYTES_MAX:
        yield from io.BytesIO(to_utf8(beginning))
    else:
        yield from _converted_lines(beginning, file)


def _is_wide(first: bytes) -> bool:
    """Whether more UTF-16 or UTF-32 may follow this line. Terminals send UTF-8, so nobody is typing such a file."""
    return first.endswith(b"\n") and json.detect_encoding(first) not in UTF_8


def _lines_from(first: bytes, readline: Callable[[], bytes]) -> Iterator[bytes]:
    """Yield the lines of a file that is in UTF-8, or that ends with `first`. Raises: NotText."""
    if not first.endswith(b"\n"):  # end of input: reading again would block on a terminal
        yield from io.BytesIO(to_utf8(first))
        return
    line, number = first.removeprefix(codecs.BOM_UTF8), 1
    while line:
        _check(line, number)
        yield line
        line, number = readline() if line.endswith(b"\n") else b"", number + 1


def _converted_lines(first: bytes, file: IO[bytes]) -> Iterator[bytes]:
    """Yield the lines of a file in UTF-16 or UTF-32 that begins with `first`, up to any damage. Raises: NotText."""
    encoding = json.detect_encoding(first)
    line, number = bytearray(), 1
    try:
        for text in _decoded_chunks(first, file, encoding):
            for piece in io.BytesIO(text.encode()):
                line += piece
                _check_length(len(line), number)
                if line.endswith(b"\n"):
                    yield bytes(line)
                    line, number = bytearray(), number + 1
    except UnicodeDecodeError as error:
        raise _damaged(encoding, error, number) from None
    yield from io.BytesIO(line if number > 1 else line.replace(b"\r", b"\n"))  # classic Mac OS line endings


def _decoded_chunks(first: bytes, file: IO[bytes], encoding: str) -> Iterator[str]:
    """Yield all text that precedes any damage. Raises: UnicodeDecodeError."""
    decode = codecs.getincrementaldecoder(encoding)().decode
    try:
        yield from map(decode, chain([first], iter(partial(file.read, _CHUNK_BYTES), b"")))
        yield decode(b"", True)
    except UnicodeDecodeError as error:
        yield error.object[: error.start].decode(error.encoding)
        raise


def _check_length(size_bytes: int, line: int) -> None:
    if size_bytes > LINE_BYTES_MAX:
        problem = f"more than {LINE_BYTES_MAX >> 20} MiB would have to be read at once"
        raise NotText(f"{problem}: check that this is the right file, and that it has lines in UTF-8", line)


def check_quotes(word: str) -> None:
    """Refuse a word outside quotes that begins with a typographic one. Raises: ValueError."""
    if word and word[0] in TYPOGRAPHIC_QUOTES:
        raise ValueError(
            f'{word:.60} begins with a typographic quote: write " instead of {word[0]}, or put the word in "" if'
            " the character is part of it"
        )


def quotes_hint(text: str) -> str:
    """Return a hint for a parse error if `text` contains typographic quotes, and otherwise ""."""
    found = next((char for char in text if char in TYPOGRAPHIC_QUOTES), None)
    return "" if found is None else f'; it has typographic quotes ({found}): replace them with "'


def json_hint(error: json.JSONDecodeError) -> str:
    """Return a hint for what people and chat programs commonly add to JSON, or "" for any other error."""
    before, rest = error.doc[: error.pos].rstrip(), error.doc[error.pos : error.pos + 100]
    if rest.startswith(("#", "//", "/*")):
        return "; JSON has no comments"
    if re.match(r",\s*[]}]", before[-1:] + rest) or re.match(r",\s*[]}]", rest):  # Pythons differ in the position
        return "; remove the comma before the closing bracket"
    return _stray_hint(rest) or quotes_hint(error.doc)


def toml_hint(error: Exception, text: str) -> str:
    """Return a hint for what word processors and web pages put into TOML, or "" for any other error."""
    place = re.search(r"\(at line (\d+), column (\d+)\)$", str(error))  # Only Python 3.14 and later have attributes.
    rest = text.split("\n")[int(place[1]) - 1][int(place[2]) - 1 :] if place else ""
    return _stray_hint(rest) or quotes_hint(text)


def _stray_hint(rest: str) -> str:
    """Name what a parser has stopped at, if it is a code fence, an unusual space or an invisible character."""
    if rest.startswith("```"):
        return "; remove the lines with ```"
    char = rest[:1]
    if char.isascii() or unicodedata.category(char) not in ("Zs", "Cf"):
        return ""
    remedy = "replace it with an ordinary space" if char.isspace() else "remove it"
    return f"; the character there is U+{ord(char):04X} ({unicodedata.name(char).lower()}): {remedy}"


def unique_fields(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object, as `object_pairs_hook`. Raises: ValueError for a repeated field, which would be lost."""
    fields = dict(pairs)
    if len(fields) < len(pairs):
        name, _ = Counter(name for name, _ in pairs).most_common(1)[0]
        raise ValueError(f"an object has the field {name!r:.60} twice")
    return fields


def _decoded(data: bytes, encoding: str) -> str:
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data[: error.start].decode(encoding, errors="replace").count("\n") + 1
        raise _damaged(encoding, error, line) from None


def _damaged(encoding: str, error: UnicodeDecodeError, line: int) -> NotText:
    problem = f"the file starts as {encoding.upper()} but is invalid here ({error.reason})"
    return NotText(f"{problem}: it may be truncated or damaged", line)


def _check(text: bytes, line: int = 1) -> None:
    """Raises: NotText unless `text`, which begins at `line`, is UTF-8."""
    try:
        text.decode()
    except UnicodeDecodeError as error:
        byte = text[error.start : error.start + 1]
        meant = byte.decode("cp1252", errors="ignore")
        guess = f" ({meant!r} in Windows-1252)" if meant else ""
        problem = f"the byte 0x{byte.hex()}{guess} is not valid UTF-8: save the file as UTF-8"
        raise NotText(problem, line + text.count(b"\n", 0, error.start)) from None

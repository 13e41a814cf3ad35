"""Parses files of keys and values: JSON Lines with the fields of `get -o json`, or the output of `range -o json`."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, BinaryIO, NamedTuple

from paxoskv.cli import import_formats
from paxoskv.errors import BadRequest
from paxoskv.textfiles import quotes_hint, utf8_lines
from paxoskv.untrusted import shown

LINE_BYTES_MAX = 256 << 20
"""Each line is read whole. Lines of an export have a few MiB at most, but `range -o json` prints only one line."""

_NOTHING = (None, 0, "0", "")
"""Tools that edit these files may turn numbers into strings."""


class BadLine(BadRequest):
    """A line cannot be imported. The message gives its number and the reason."""

    def __init__(self, number: int, problem: str) -> None:
        super().__init__(f"line {number}: {problem}")


class WrongFile(BadRequest):
    """The file is not an export. The message says what it is, and what to do with it."""


class Line(NamedTuple):
    """A key in a file, with its line number. has_lease: it had a lease when it was exported.

    has_flags: it had non-zero flags in Consul.
    """

    number: int
    key: bytes
    value: bytes
    has_lease: bool
    has_flags: bool = False


class _Bounded:
    """A file whose reads are limited to LINE_BYTES_MAX, to bound the memory use."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._number = 0

    def readline(self) -> bytes:
        """Return the next line. Raises: BadLine, WrongFile."""
        self._number += 1
        line = self._file.readline(LINE_BYTES_MAX + 1)
        if self._number == 1 and (name := import_formats.name_of(line, "import")):
            raise WrongFile(f"this is {name}")
        return self._checked(line)

    def read(self) -> bytes:
        """Return the rest. Raises: BadLine."""
        return self._checked(self._file.read(LINE_BYTES_MAX + 1))

    def _checked(self, data: bytes) -> bytes:
        if len(data) > LINE_BYTES_MAX:
            problem = f"more than {LINE_BYTES_MAX >> 20} MiB would have to be read at once"
            raise BadLine(self._number, f"{problem}: write one key per line, in UTF-8, as `paxoskv export` does")
        return data


def read_entries(file: BinaryIO, format: str | None = None) -> Iterator[Line]:
    """Yield the entries of a file as soon as they arrive.

    format: one of `import_formats.MARKS`, or None to detect each entry's format from its fields.
    Raises: BadLine, WrongFile, NotText.
    """
    for number, document in _documents(utf8_lines(_Bounded(file))):
        yield from _found(document, number, format)


def _documents(lines: Iterator[bytes]) -> Iterator[tuple[int, Any]]:
    """Yield each JSON document with its first line. A document may span several lines, as in the output of `jq`.

    An incomplete document is parsed again when its number of lines has doubled. Errors are thus found early, and a long
    document takes linear time.
    """
    text, begins, depth, next_try = "", 0, 0, 0
    for number, line in enumerate(lines, start=1):
        if not begins and not line.strip():
            continue
        begins = begins or number
        text += line.decode()
        if begins < number:
            depth += _depth(line)
            if depth > 0 and number < next_try:
                continue
        try:
            document = _parsed(text, begins, is_whole=begins < number and depth <= 0)
        except _Unfinished:
            depth = depth or _depth(line)
            next_try = 2 * number - begins + 1
            if len(text) > LINE_BYTES_MAX:
                problem = f"a document of more than {LINE_BYTES_MAX >> 20} MiB begins here: write one key per line"
                raise BadLine(begins, problem) from None
        else:
            yield begins, document
            text, begins, depth = "", 0, 0
    if begins:
        _parsed(text, begins, is_whole=True)


class _Unfinished(Exception):
    """A document is valid so far, but incomplete."""


_TOKEN = re.compile(rb'"(?:[^"\\]|\\.)*"|[\[{]|[\]}]')


def _depth(line: bytes) -> int:
    """Return the number of opening minus closing brackets in a line, ignoring those in strings."""
    tokens = _TOKEN.findall(line)
    return sum((token in b"[{") - (token in b"]}") for token in tokens if len(token) == 1)


def _parsed(text: str, begins: int, is_whole: bool = False) -> Any:
    """Return the document in a text. is_whole: nothing follows. Raises: BadLine; _Unfinished."""
    text = text.strip()
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        if error.pos >= len(text) and not is_whole:
            raise _Unfinished from None
        if error.lineno == 1:
            raise BadLine(begins, f"invalid JSON ({error}){quotes_hint(text)}") from None
        problem = f"the document that begins in line {begins} cannot be read ({error.msg}){quotes_hint(text)}"
        raise BadLine(begins + error.lineno - 1, problem) from None
    except (RecursionError, ValueError) as error:
        raise BadLine(begins, f"invalid JSON ({error})") from None


def _found(document: Any, number: int, format: str | None) -> Iterator[Line]:
    """Yield the entries in a document: one, or a list of them."""
    entries = document
    if isinstance(document, dict) and "key" not in document:
        entries = document.get("kvs", []) if "header" in document else document.get("entries")  # of etcd, or of ours
    is_list = isinstance(entries, list)
    if not is_list:
        entries = [document]
    has_values = any(isinstance(entry, dict) and entry.get("value") is not None for entry in entries)
    for place, entry in enumerate(entries, start=1):
        yield _entry(entry, number, f"entry {place} " if is_list else "", format, has_values)


def _entry(document: Any, number: int, which: str, format: str | None, has_values: bool) -> Line:
    """Return the entry in a document. has_values: whether any key in the same list has a value.

    Raises: BadLine, whose description begins with `which`.
    """
    if not isinstance(document, dict):
        hint = ": `redis-cli --json` prints values without their keys, see `paxoskv docs export`"
        problem = f'{which}is not an object with "key" and "value"{hint * isinstance(document, str)}: {shown(document)}'
        raise BadLine(number, problem)
    writers = [format] if format else import_formats.formats_of(document)
    if len(writers) > 1:
        raise BadLine(number, f"{which}has fields of {' and of '.join(writers)}: choose one with --format")
    writer = writers[0] if writers else import_formats.OURS
    if writer == import_formats.ETCD and not (format or has_values):
        problem = (
            "has no value, nor has any other key. etcd omits empty values, and `etcdctl get --keys-only` omits all"
        )
        raise BadLine(number, f"{which}{problem}. If the values are empty, use --format etcd")
    entry = import_formats.converted(document, writer)
    key, value = (_blob(entry, name, number, which) for name in ("key", "value"))
    if not key:
        raise BadLine(number, f"{which}has an empty key")
    has_lease = entry.get("lease") not in _NOTHING or bool(entry.get("expires"))
    return Line(number, key, value, has_lease, entry.get("flags") not in _NOTHING)


def _blob(document: Mapping[str, Any], name: str, number: int, which: str) -> bytes:
    encoded = f"{name}_base64"
    given = [field for field in (name, encoded) if document.get(field) is not None]
    if len(given) != 1:
        problem = f'has both "{name}" and "{encoded}"' if given else f'has neither "{name}" nor "{encoded}"'
        if not given and name == "key" and all(isinstance(value, str) for value in document.values()):
            problem += ": convert an object of keys and values with `jq 'to_entries[]'`"
        raise BadLine(number, which + problem)
    content = document[given[0]]
    if not isinstance(content, str):
        raise BadLine(number, f'{which}has a "{given[0]}" that is not a string: {shown(content)}')
    try:
        return content.encode() if given[0] == name else base64.b64decode(content, validate=True)
    except ValueError as error:  # a lone surrogate, or invalid base64
        raise BadLine(number, f'{which}has a "{given[0]}" that cannot be read: {error}') from None

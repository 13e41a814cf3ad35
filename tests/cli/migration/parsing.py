"""Reads the text of an import file."""

from __future__ import annotations

import io

from paxoskv.cli.migration.import_parser import Line, read_entries

TWO = '{"key": "ä", "value": "1"}\n{"key": "b", "value": "zwei\\n"}\n'


def read(text: str | bytes) -> list[Line]:
    return list(read_entries(io.BytesIO(text.encode() if isinstance(text, str) else text)))


def pairs(text: str | bytes) -> list[tuple[bytes, bytes]]:
    return [(line.key, line.value) for line in read(text)]

"""Names the slips in text that people have typed or pasted, such as typographic quotes or a repeated field."""

from __future__ import annotations

import json
import re
import unicodedata
from collections import Counter
from typing import Any
lazy from tomllib import TOMLDecodeError

TYPOGRAPHIC_QUOTES = "“”„‟‘‚‛«»"
"""The characters that editors substitute for " and '. The character ’ is omitted, because it is usually an apostrophe.
"""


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
    rest = error.doc[error.pos : error.pos + 100]
    if rest.startswith(("#", "//", "/*")):
        return "; JSON has no comments"
    if re.match(r",\s*[]}]", rest):
        return "; remove the comma before the closing bracket"
    return _stray_hint(rest) or quotes_hint(error.doc)


def toml_hint(error: Exception, text: str) -> str:
    """Return a hint for what word processors and web pages put into TOML, or "" for any other error."""
    rest = error.doc[error.pos :] if isinstance(error, TOMLDecodeError) else ""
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

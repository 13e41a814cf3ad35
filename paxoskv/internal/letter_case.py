"""Lets a search for names ignore the case of letters, in every script."""

from __future__ import annotations


def folded(name: bytes) -> bytes:
    """Return what a name has in common with its other spellings. Bytes that are not UTF-8 stay as they are."""
    if name.isascii():  # the same result, but faster
        return name.lower()
    return name.decode(errors="surrogateescape").casefold().encode(errors="surrogateescape")

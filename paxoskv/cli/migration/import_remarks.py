"""Collects what an import must tell its user about a file: what is missing from it, and what was not imported."""

from __future__ import annotations

import base64
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from paxoskv.untrusted import shown

FIELDS_MAX = 20
"""At most this many unused fields are named."""

_OF_LISTS = frozenset({"header", "count", "total", "more", "revision", "slot", "age_s"})
"""The fields beside the list of entries in the output of `range -o json` and of etcdctl."""


class Remarks:
    """The remarks on one file. entries: how many it has had so far."""

    def __init__(self) -> None:
        self.entries = 0
        self._unused: Counter[str] = Counter()
        self._has_other_unused = False
        self._incomplete: str | None = None
        self._is_all_base64 = True
        self._has_sure_base64 = False

    def note_unused(self, names: Iterable[str]) -> None:
        """Count fields that are not imported."""
        for name in names:
            if name in self._unused or len(self._unused) < FIELDS_MAX:
                self._unused[name] += 1
            else:
                self._has_other_unused = True

    def note_list(self, document: Mapping[str, Any], name: str, number: int) -> None:
        """Look at the fields beside the list of entries `name`, in the document that begins in line `number`."""
        self.note_unused(field for field in document if field != name and field not in _OF_LISTS)
        found = len(document.get(name) or ())
        total = str(document.get("total", document.get("count"))).removesuffix(".0")  # a number or a string
        if total.isdecimal() and float(total) > found:
            self._incomplete = self._incomplete or f"line {number} has {found} of {total:.20} keys"
        elif document.get("more") in (True, "true"):
            self._incomplete = self._incomplete or f"line {number} says that there are more keys"

    def note_unmarked(self, value: bytes) -> None:
        """Look at the value of an entry whose format was guessed."""
        if self._is_all_base64:
            decoded = from_base64(value)
            self._is_all_base64 = decoded is not None
            # Any word of four letters is base64, but it has no padding, and seldom stands for text.
            is_text = bool(decoded and decoded.isascii() and decoded.decode().isprintable())
            self._has_sure_base64 |= value.endswith(b"=") or is_text

    def warnings(self) -> list[str]:
        """Return the remarks as sentences, once the file has been read."""
        found = []
        if self._incomplete:
            found.append(f"the file is incomplete: {self._incomplete}. Export them again without a limit")
        elif not self.entries:
            found.append("the file has no keys. Check that the export succeeded")
        if self._unused:
            names = ", ".join(f"{shown(name)} ({count:,})" for name, count in self._unused.items())
            found.append(f"these fields were not imported: {names}{', and others' * self._has_other_unused}")
        if self._is_all_base64 and self._has_sure_base64:
            found.append(
                "all values look like base64, and were imported as they are. If the file is from Consul or etcd, import"
                " it again with --format and --overwrite"
            )
        return found


def from_base64(value: bytes) -> bytes | None:
    """Return what `value` encodes, or None if it is not base64."""
    with suppress(ValueError):
        return base64.b64decode(value, validate=True)
    return None

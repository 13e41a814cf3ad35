"""The one encoder of msgpack: commands, messages, answers and records are made by `pack`.

What it makes is the same on every node, byte for byte: digests are taken of it, and a value that is proposed again has
to be the value that was voted for. What others send is read by `untrusted`, or where its types are known by a decoder
that checks them (`net.codec`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec.msgpack import Encoder

_PLAIN: tuple[type, ...] = (bytes, str, int, float)


def _plain(value: object) -> object:
    """Return what a value of a subclass stands for: programs may bring their own kinds of numbers and text."""
    for kind in _PLAIN:
        if isinstance(value, kind):
            return kind(value)
    raise TypeError(f"{type(value).__name__} cannot be encoded")


pack: Final[Callable[[Any], bytes]] = Encoder(enc_hook=_plain).encode
"""Return a value in msgpack; tuples and lists are arrays."""

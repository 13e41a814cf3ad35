"""The msgpack encoder for all commands, messages, answers and records.

Its output is identical on every node. Digests depend on that, and a value that is proposed again must equal the value
that was voted for. Input is decoded by `untrusted_input`, or by the typed decoder in `net.peers.paxos_codec`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec.msgpack import Encoder

_PLAIN: tuple[type, ...] = (bytes, str, int, float)


def _plain(value: object) -> object:
    """Convert an instance of a subclass of bytes, str, int or float to its base type."""
    for kind in _PLAIN:
        if isinstance(value, kind):
            return kind(value)
    raise TypeError(f"{type(value).__name__} cannot be encoded")


pack: Final[Callable[[Any], bytes]] = Encoder(enc_hook=_plain).encode
"""Return a value in msgpack; tuples and lists are arrays."""

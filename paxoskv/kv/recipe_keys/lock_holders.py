"""Who holds or awaits a name, as a node describes it to `paxoskv locks`, `paxoskv lock --who` and the web page."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from paxoskv.kv.command_schema import Origin
from paxoskv.kv.replies import Number, Unsigned

VALUE_BYTES = 160
"""A longer value is cut after one more byte, which shows that it is longer."""

Time = Annotated[float, Meta(ge=0, le=1e11)]
"""Unix time, within the range of `datetime`."""


class HolderOrWaiter(Struct, array_like=True):
    """A holder or a waiter. Deleting its key frees what it holds."""

    key: bytes
    value: bytes
    token: Number
    modified: Number
    lease: Unsigned  # 0 if a put has detached the key, which then never expires
    is_holder: bool
    origin: Origin | None = None  # None for etcd's clients, and for a lease that ACQUIRE has not granted
    came_s: Time | None = None  # when it began to wait
    since_s: Time | None = None  # when a holder's turn came, as far as that is known; otherwise `came_s`
    left_ms: Number | None = None  # of its lease


class WaitQueueInfo(Struct, array_like=True):
    """The parties of one recipe, and those of etcd's clients with the same name."""

    name: bytes
    kind: str  # the recipe, as in its directory
    holding: Number
    waiting: Number
    parties: list[HolderOrWaiter]  # the first ones, in order of arrival

    @property
    def is_cut(self) -> bool:
        """Whether parties or parts of their values are left out."""
        is_long = len(self.parties) < self.holding + self.waiting
        return is_long or any(len(party.value) > VALUE_BYTES for party in self.parties)

"""A counter."""

from __future__ import annotations

from paxoskv.client.arguments import Text, to_key, to_signed
from paxoskv.client.store import Store
from paxoskv.client.tracing.decorators import Subject, traced
from paxoskv.errors import NotANumber
from paxoskv.internal.untrusted_input import shown
from paxoskv.recipes.base.wait_queue import to_store


class Counter:
    """A 64-bit counter for concurrent use. No change is lost, and none is applied twice (P25)."""

    def __init__(self, kv: Store, name: Text) -> None:
        self._kv = to_store(kv)
        self._key = to_key(name)

    def _subject(self) -> Subject:
        return self._kv, self._key, b"counter"

    def __repr__(self) -> str:
        return f"<Counter {self._key!r}>"

    @traced("add")
    async def add(self, by: int = 1) -> int:
        """Add `by`, which may be negative, and return the sum. Raises: NumberOverflow, NotANumber."""
        return (await self._kv.incr(self._key, by)).value

    @traced("value")
    async def value(self) -> int:
        """Return the current value, which starts at 0. Raises: NotANumber."""
        raw = (await self._kv.get(self._key)).value
        if raw is None:
            return 0
        try:
            return int(raw)
        except ValueError:
            raise NotANumber(
                f"the key {shown(self._key.decode(errors='backslashreplace'))} holds "
                f"{shown(raw.decode(errors='backslashreplace'))}, which is not a decimal number"
            ) from None

    @traced("set")
    async def set(self, value: int) -> None:
        """Set the counter to `value`."""
        await self._kv.put(self._key, str(to_signed("value", value)))

"""All that `queue_listing` and `queue_tending` ask of a store. A client provides it, and so does the web page."""

from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol, Self

from paxoskv.client.results import Entry
from paxoskv.kv.command_schema import Amend
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout


class Span(NamedTuple):
    """Asks for the first keys with `start <= key < end`."""

    start: bytes
    end: bytes
    limit: int
    keys_only: bool = False

    @classmethod
    def of(cls, key: bytes) -> Self:
        """Ask for one key."""
        return cls(key, key + b"\0", 1)


class Found(NamedTuple):
    """following: where the span goes on, or None if it has no further keys."""

    entries: Sequence[Entry]
    following: bytes | None


class Access(Protocol):
    """One queue."""

    keys: QueueLayout

    async def read(self, spans: Sequence[Span]) -> Sequence[Found]:
        """Return what each span holds. Their revisions may differ."""

    async def end_s(self, entry: Entry) -> float:
        """Return when a key with a TTL expires, in seconds since 1970, or the present time if it has."""

    async def amend(self, operation: Amend) -> Any:
        """Carry out a change, and return its result. Raises: TooLarge if it has to be split."""

"""Puts any number of values into a queue. One batch follows the other, so that a failure leaves no gap."""

from collections.abc import Iterable

from paxoskv.client.arguments import Text, to_bytes
from paxoskv.client.calls.bulk_writes import BYTES_MAX
from paxoskv.client.calls.partial_writes import Tally
from paxoskv.errors import TooLarge
from paxoskv.kv.command_schema import Enqueue
from paxoskv.kv.limits import ITEMS_MAX
from paxoskv.recipes.queue.operations import Operations

BATCH_VALUES_MAX = ITEMS_MAX


class PutTally(Tally):
    """written: the values that are certainly stored. sending: those of the write that is under way, or has failed."""

    sending = 0

    def __str__(self) -> str:
        stored = f"the first {self.written} values are stored"
        return f"{stored}, and the next {self.sending} may be" if self.is_in_doubt else f"{stored}, and no others"


def to_values(values: Iterable[Text]) -> Iterable[Text]:
    """Refuse a single value, whose characters would each become an item. Raises: TypeError."""
    if isinstance(values, str | bytes | bytearray | memoryview):
        raise TypeError("put_all takes a collection of values: pass a single one to `put`")
    return values


async def put_batches(operations: Operations, values: Iterable[Text], tally: PutTally) -> None:
    """Put all values in their order, and count them. Raises: PaxoskvError, TypeError."""
    batch: list[bytes] = []
    size_bytes = 0
    for value in values:
        content = to_bytes("value", value)
        if batch and (len(batch) == BATCH_VALUES_MAX or size_bytes + len(content) > BYTES_MAX):
            await _put(operations, batch, tally)
            batch, size_bytes = [], 0
        batch.append(content)
        size_bytes += len(content)
    if batch:
        await _put(operations, batch, tally)


async def _put(operations: Operations, batch: list[bytes], tally: PutTally) -> None:
    tally.sending = len(batch)
    try:
        await operations.apply(Enqueue(key=operations.keys.base, values=tuple(batch), spare=0))
    except TooLarge:  # The cluster has lower limits, or one of the values exceeds them.
        if not (half := len(batch) // 2):
            raise
        await _put(operations, batch[:half], tally)
        await _put(operations, batch[half:], tally)
    else:
        tally.written, tally.sending = tally.written + len(batch), 0

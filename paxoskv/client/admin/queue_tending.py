"""An operator's changes to a queue, for the library, the commands and the web page.

`paxoskv.kv.queues.amendments` has the rules. A change of many items takes many small writes, so that other programs
keep their turns and their locks meanwhile.
"""

import re
from collections.abc import AsyncGenerator, Callable, Sequence
from typing import NamedTuple

from paxoskv.client.admin.queue_access import Access, Span
from paxoskv.client.calls.partial_writes import Tally, reporting
from paxoskv.errors import TooLarge
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv.command_schema import Amend
from paxoskv.kv.operations import DISCARD, NUMBER_MAX, PAUSE, REQUEUE, UNPAUSE
from paxoskv.kv.recipe_keys.queue_keys import ITEMS, PARKED, PICKS_MAX, RECORDS, digits, end_of


class Chore(NamedTuple):
    """An action for everything in some folders, which are in the order of their names."""

    action: int
    folders: tuple[bytes, ...]


REQUEUE_PARKED = Chore(REQUEUE, (PARKED,))
DISCARD_PARKED = Chore(DISCARD, (PARKED,))
CLEAR = Chore(DISCARD, (ITEMS, RECORDS, PARKED))


class Place(NamedTuple):
    """How far a chore has come. name: where it goes on, below the queue's directory.

    last: the queue's last number when it began. It leaves later items alone, or puts could keep it going for ever.
    """

    name: bytes
    last: int


class ChoreTally(Tally):
    """written: the items that are certainly changed."""

    def __str__(self) -> str:
        return f"{self.written} items are done{', and some more may be' * self.is_in_doubt}. Repeat it for the rest"


def to_number(text: str) -> int:
    """Return the number of an item that a person has typed. Raises: ValueError.

    Keys show it in hexadecimal with leading zeros, and their 0000000000000010 is not the item 10.
    """
    if re.fullmatch("[1-9][0-9]{0,18}", text) and int(text) <= NUMBER_MAX:
        return int(text)
    if re.fullmatch("0[0-9a-f]{15}", text):
        raise ValueError(f"Keys show a number in hexadecimal, so {text} is the item {int(text, 16)}: give it like that")
    raise ValueError(f"The number of an item is decimal, above 0, and has no leading zeros, unlike {shown(text)}")


async def set_paused(access: Access, is_paused: bool) -> bool:
    """Pause or resume a queue, and return whether that was a change."""
    _, changed = await access.amend(Amend(key=access.keys.base, action=PAUSE if is_paused else UNPAUSE, names=()))
    return bool(changed)


async def requeue(access: Access, number: int) -> bool:
    """Requeue an item, and return whether it was parked."""
    return bool(await _amend(access, REQUEUE, await _parked_keys(access, number)))


async def discard(access: Access, number: int) -> bool:
    """Delete an item, and return whether it was there and not running."""
    if await _amend(access, DISCARD, [access.keys.item(number)]):
        return True
    return bool(await _amend(access, DISCARD, await _parked_keys(access, number)))


async def cancel(access: Access, key: bytes) -> bool:
    """Delete a program's key with all that it has not begun, and return whether it had anything of that."""
    return bool(await _amend(access, DISCARD, [access.keys.record(key)]))


async def do_all(access: Access, chore: Chore, on_progress: Callable[[int], object] = lambda _: None) -> int:
    """Do a whole chore, and return how many items it has changed. An error says how far it has come."""
    with reporting("the change", tally := ChoreTally()):
        async for changed, _ in steps(access, chore):
            tally.written += changed
            on_progress(tally.written)
    return tally.written


async def steps(access: Access, chore: Chore, place: Place | None = None) -> AsyncGenerator[tuple[int, Place]]:
    """Do a chore, or its rest. After each batch, yield how many items it has changed, and where the next begins."""
    base, (start, last) = access.keys.base, place or Place(b"", await _last_number(access))
    for folder in chore.folders:
        at: bytes | None = base + max(start, folder)
        end = base + (end_of(folder) if folder == RECORDS else folder + digits(last + 1))
        while at is not None and at < end:
            [(entries, at)] = await access.read([Span(at, end, PICKS_MAX, keys_only=True)])
            changed = await _amend(access, chore.action, [entry.key for entry in entries])
            yield changed, Place((at or end).removeprefix(base), last)


async def _last_number(access: Access) -> int:
    [(entries, _)] = await access.read([Span.of(access.keys.last)])
    text = entries[0].value if entries else b""
    return min(int(text), NUMBER_MAX) if text.isdigit() and len(text) < 20 else NUMBER_MAX


async def _parked_keys(access: Access, number: int) -> list[bytes]:
    start = access.keys.parked(number)
    [(entries, _)] = await access.read([Span(start, end_of(start), 1, keys_only=True)])
    return [entry.key for entry in entries]


async def _amend(access: Access, action: int, keys: Sequence[bytes]) -> int:
    """Apply an action to keys, in as many writes as that takes, and return how many it has changed."""
    base, total, most = access.keys.base, 0, len(keys)
    while keys:
        names = tuple(key.removeprefix(base) for key in keys[:most])
        try:
            handled, changed = await access.amend(Amend(key=base, action=action, names=names))
        except TooLarge:  # The cluster has lower limits, or an upgrade is not finished.
            if not (most := len(names) // 2):
                raise
        else:
            keys, total = keys[handled:], total + changed
    return total

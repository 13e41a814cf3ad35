"""What the end of a claim does to its item: it is removed, parked, or free again."""

from collections.abc import Iterable
from itertools import groupby
from operator import attrgetter

from msgspec.structs import replace

from paxoskv.kv.command_schema import End
from paxoskv.kv.key_records import CREATED, MODIFIED, VALUE
from paxoskv.kv.operations import DONE, EXPIRED, NOT_BEGUN, PARK, RETURNED, STOPPED
from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.queues.records import Origin, encode
from paxoskv.kv.queues.schedules import ScheduledKey
from paxoskv.kv.queues.tallies import Tally, one_more, tally_of
from paxoskv.kv.replies import CLAIM_ENDED, CLAIM_LOST, VALUE_REPLACED


def end_claims(keys: QueueKeys, ends: Iterable[End]) -> list[int]:
    """Carry out ends in their order, and return the outcome of each."""
    outcomes: list[int] = []
    for how, alike in groupby(ends, attrgetter("how")):
        if how == DONE:
            outcomes += _finish(keys, alike)
        else:
            outcomes += [_give_up(keys, end) for end in alike]
    return outcomes


def remove(keys: QueueKeys, origins: dict[int, Origin | None]) -> None:
    """Remove items for good. origins: that of each, by its number."""
    keys.delete_items(origins)
    for number, origin in origins.items():
        if origin is not None:
            ScheduledKey(keys, origin.key.encode()).on_item_gone(number, origin)


def _is_held(keys: QueueKeys, end: End) -> bool:
    claim = keys.get(keys.claim(end.number))
    return claim is not None and claim[CREATED] == end.claimed


def _finish(keys: QueueKeys, ends: Iterable[End]) -> list[int]:
    """Remove the items that are done together, which takes a store much less time than one by one."""
    outcomes = []
    origins: dict[int, Origin | None] = {}
    for end in ends:
        if is_held := end.number not in origins and _is_held(keys, end):
            origins[end.number] = keys.origin_of(end.number)
        outcomes.append(CLAIM_ENDED if is_held else CLAIM_LOST)
    remove(keys, origins)
    return outcomes


def _give_up(keys: QueueKeys, end: End) -> int:
    number, claim_key = end.number, keys.claim(end.number)
    item = keys.get(keys.item(number))
    if not _is_held(keys, end):
        return CLAIM_LOST
    origin = keys.origin_of(number)
    if item is None or (origin is not None and origin.is_replaced and end.how != PARK):
        remove(keys, {number: origin})
        return CLAIM_ENDED
    keys.delete(claim_key)  # A delay then has a new revision of creation, so the guard of this claim stops holding.
    if origin is not None and item[MODIFIED] > end.claimed:
        return VALUE_REPLACED
    starts = max(keys.starts_of(number) - (end.counts_as == NOT_BEGUN), 0)
    if end.how == PARK:
        keys.park(number, bytes(item[VALUE]), starts)
    else:
        _free(keys, end, starts)
    if end.note:
        keys.put(keys.reason(number), end.note)
    if origin is not None:
        key = ScheduledKey(keys, origin.key.encode())
        if end.how == PARK:
            key.on_item_parked(number, origin, starts, supersedes=end.gives_way)
        elif end.gives_way:
            key.stop_waiting_for(number)
    return CLAIM_ENDED


def _free(keys: QueueKeys, end: End, starts: int) -> None:
    number = end.number
    if not starts:
        keys.delete(keys.attempts(number))
        keys.delete(keys.tally(number))
    else:
        if end.counts_as == NOT_BEGUN:
            keys.put(keys.attempts(number), b"%d" % starts)
        if (stored := keys.stored_tally(number)) is not None or end.needs_room:
            keys.put(keys.tally(number), encode(_counted(tally_of(starts, stored), end)))
    if end.delay_ms:
        keys.put_expiring(keys.claim(number), end.delay_ms)


def _counted(tally: Tally, end: End) -> Tally:
    tally = replace(tally.closed(), gives_way=tally.gives_way or end.gives_way)
    if end.counts_as == EXPIRED:
        return replace(tally, expired=one_more(tally.expired))
    if end.counts_as == STOPPED:
        return replace(tally, stopped=one_more(tally.stopped))
    if end.counts_as == RETURNED:
        return replace(tally, returned=one_more(tally.returned), first_return_ms=tally.first_return_ms or end.now_ms)
    return tally

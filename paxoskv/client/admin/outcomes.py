"""Tells what became of an operator's change, which is safe to repeat and often takes several requests."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Any

from paxoskv.errors import HOW_TO_SETTLE, OutcomeUnknown

if TYPE_CHECKING:
    from paxoskv.client.store import Store
    from paxoskv.client.transport.request import Parse

_LAST_SHARE = 0.1
"""A refused change is not sent again in this last part of its timeout. A late answer would leave it in doubt."""
_POLL_S = 0.005


async def request_change(kv: Store, parse: Parse, kind: int, *fields: object) -> Any:
    """Send a change that needs no session. Raises: OutcomeUnknown if an attempt got no answer, and none succeeded."""
    deadline_s, channel = kv._deadline_s(), kv._state.channel
    request = channel.request(parse, deadline_s, True, kind, *fields)
    outcome = channel.perform(request)
    try:
        await asyncio.wait([outcome], timeout=(1 - _LAST_SHARE) * (deadline_s - kv._state.now_s()))
        while not outcome.done():
            if request.last_refusal and not request.in_flight:
                raise request.give_up(request.last_refusal.message)
            await asyncio.wait([outcome], timeout=_POLL_S)
        return outcome.result()
    except OutcomeUnknown as error:
        raise OutcomeUnknown(str(error).replace(HOW_TO_SETTLE, "The command is safe to repeat")) from None
    finally:
        outcome.cancel()


def cause_of(error: Exception) -> str:
    """Return why a request has failed, without "not applied", which is not true of the steps before it."""
    return re.sub(r"^not applied[:,] ", "", str(error))

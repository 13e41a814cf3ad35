"""Tells what became of an operator's change, which is safe to repeat and often takes several requests."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from paxoskv.errors import HOW_TO_SETTLE, OutcomeUnknown

if TYPE_CHECKING:
    from paxoskv.client.store import Store
    from paxoskv.client.transport.request import Parse


async def request_change(kv: Store, parse: Parse, kind: int, *fields: object) -> Any:
    """Send a change that needs no session. Raises: OutcomeUnknown if an attempt got no answer, and none succeeded."""
    deadline_s, channel = kv._deadline_s(), kv._state.channel
    try:
        return await channel.perform(channel.request(parse, deadline_s, True, kind, *fields))
    except OutcomeUnknown as error:
        raise OutcomeUnknown(str(error).replace(HOW_TO_SETTLE, "The command is safe to repeat")) from None


def cause_of(error: Exception) -> str:
    """Return why a request has failed, without "not applied", which is not true of the steps before it."""
    return re.sub(r"^not applied[:,] ", "", str(error))

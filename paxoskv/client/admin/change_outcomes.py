"""Tells what became of an operator's change, which is safe to repeat and often takes several requests."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from msgspec.structs import astuple

from paxoskv.client.transport.request import Parse, Request
from paxoskv.errors import HOW_TO_SETTLE, OutcomeUnknown, PaxoskvError, Unavailable

if TYPE_CHECKING:
    from paxoskv.client.store import Store
    from paxoskv.client.transport.reply_validation import Refusal

REAL, REHEARSAL = 0, 1
"""The last field of a request for a change."""


class _NotYet(Unavailable):
    """The change was not made, for a reason that may pass."""


class _FirstAttempt(Request):
    """A request that is not repeated after a refusal, unless its outcome is in doubt already."""

    def turn_down(self, refusal: Refusal) -> PaxoskvError | None:
        return super().turn_down(refusal) or (None if self.uncertain else _NotYet(refusal.message))


async def request_change(kv: Store, parse: Parse, kind: int, *fields: object) -> Any:
    """Send a change that needs no session. Raises: OutcomeUnknown if an attempt got no answer, and none succeeded.

    A change that has to wait is only rehearsed meanwhile. The client loses answers when it tries other nodes or reaches
    its deadline, and that must not turn a clear refusal into an unknown outcome.
    """
    deadline_s, channel = kv._deadline_s(), kv._state.channel

    def request(mode: int) -> Request:
        return channel.request(parse, deadline_s, mode == REAL, kind, *fields, mode)

    try:
        with suppress(_NotYet):
            return await channel.perform(_FirstAttempt(*astuple(request(REAL))))
        await channel.perform(request(REHEARSAL))
        return await channel.perform(request(REAL))
    except OutcomeUnknown as error:
        raise OutcomeUnknown(str(error).replace(HOW_TO_SETTLE, "The command is safe to repeat")) from None

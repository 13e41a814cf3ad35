"""Guarded writes: one operation is wrapped in a transaction, and its reply is unwrapped again (P27)."""

from __future__ import annotations

from typing import Any

from paxoskv.client import answers
from paxoskv.client.request import Parse
from paxoskv.errors import GuardFailed
from paxoskv.kv import operations, replies
from paxoskv.kv.schema import OPERATIONS
from paxoskv.net.checks import items


def guarded_parse(op: int, parse: Parse) -> Parse:
    """Return a parser for the answer to `txn(guards, [operation])`, given `parse` for the operation alone.

    The parser returns a GuardFailed, without raising it, if a guard did not hold.
    """

    def parse_guarded(answer: tuple[Any, ...]) -> Any:
        _, (code, revision, slot, *more) = answers.reply_to(operations.TXN)(answer)
        if code != replies.APPLIED:
            return parse((*answer[:3], (code, revision, slot, *_places_alone(op, more))))
        if not more[0]:
            return GuardFailed("nothing was written: the guard does not hold any more")
        code, *rest = OPERATIONS[op].outcome(answers.result_of(op, items(more[1], 1)[0]))
        return parse((*answer[:3], (code, revision, slot, *rest)))

    return parse_guarded


def _places_alone(op: int, places: list[Any]) -> list[Any]:
    """Return the index of the refused operation within a guarded transaction, or nothing for other operations."""
    if op != operations.TXN:
        return []
    return [place - 1 if type(place) is int and place > 0 else place for place in places]

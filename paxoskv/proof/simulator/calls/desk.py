"""The context of one call: what it needs, and its open operation."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random
from typing import TypeVar

from paxoskv.client.calls.base import Consistency
from paxoskv.client.client import Client
from paxoskv.errors import PermissionDenied, Refused, TooLarge
from paxoskv.proof.simulator.judge import Judge, Open

T = TypeVar("T")

KEYS = [b"a", b"b", b"c", b"d", b"e", b"f", b"g", b"h"]
COUNTERS = [b"n1", b"n2"]
TEXTS = [b"t1", b"t2"]
ACCOUNTS = [b"m1", b"m2", b"m3"]
ANY = [b"x1", b"x2", b"x3", b"x4", b"x5"]


class Desk:
    """One call of one worker.

    keys: how many of KEYS are in use. mark: a value that no other call writes. strict: the mode of its fresh reads.
    value_bytes: of the largest values that are put.
    """

    def __init__(
        self,
        client: Client,
        judge: Judge,
        process: int,
        rng: Random,
        keys: int,
        mark: bytes,
        strict: Consistency = "linearizable",
        value_bytes: int = 0,
    ) -> None:
        self.client = client
        self.judge = judge
        self.process = process
        self.rng = rng
        self.mark = mark
        self.strict = strict
        self.op: Open | None = None
        self._keys = KEYS[:keys]
        self._values = 0
        self._value_bytes = value_bytes

    def key(self) -> bytes:
        """Return one of the keys in use."""
        return self.rng.choice(self._keys)

    def value(self) -> bytes:
        """Return a new value that no other call writes."""
        self._values += 1
        return b"%s/%d" % (self.mark, self._values)

    def large_value(self) -> bytes:
        """Return the mark, often padded to the largest size or to a random one."""
        if not self._value_bytes:
            return self.mark
        return self.mark.ljust(self.rng.choice((0, self.rng.randrange(self._value_bytes), self._value_bytes)), b".")

    def open(self, op: Open) -> Open:
        """Note which operation is under way."""
        self.op = op
        return op

    async def settle(self, op: Open, write: Awaitable[T]) -> T | None:
        """Return the result of a write. If the store has refused it, report that to the judge and return None."""
        try:
            return await write
        except PermissionDenied:
            raise
        except (Refused, TooLarge) as error:
            self.judge.refused(op, error)
            return None


Call = Callable[[Desk], Awaitable[None]]
"""A kind of call. It makes one with random arguments, and reports it to the judge."""

"""Validates the arguments that say when a key ends: a lease, or a time to live."""

from __future__ import annotations

from typing import Protocol

from paxoskv.client.arguments import to_seconds
from paxoskv.client.results import LeaseNumber
from paxoskv.errors import BadRequest
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv import operations

_TTL_S_LIMIT = 10**15


class HasId(Protocol):
    """A lease of either client, or a result of `grant` or `leases`."""

    @property
    def id(self) -> int:
        """The number of the lease."""


LeaseLike = HasId | int


def lease_id(lease: LeaseLike) -> int:
    """Return the number of a lease, given the lease or its number. Raises: TypeError, BadRequest."""
    number = lease if isinstance(lease, int) else getattr(lease, "id", None)
    if isinstance(number, LeaseNumber):
        return int(number)
    if type(number) is not int:
        raise TypeError(f"a lease must be a Lease or its number, not {shown(lease)}")
    if not 0 <= number <= operations.LEASE_MAX:
        raise BadRequest(f"the lease is {shown(number)}: leases are numbers from 1 to 2**64 - 1")
    return number


def to_ttl_ms(ttl_s: float) -> int:
    """Return a time to live in ms. Raises: TypeError, BadRequest."""
    if type(ttl_s) is int and 0 < ttl_s < _TTL_S_LIMIT:  # the usual case needs none of the checks below
        return ttl_s * 1000
    number = getattr(ttl_s, "id", ttl_s)
    if isinstance(number, LeaseNumber):
        raise TypeError(f"{number} is the number of a lease, not a time to live: take it over with `existing={number}`")
    if not 0 < to_seconds("time to live", ttl_s) < _TTL_S_LIMIT:
        raise BadRequest(f"the time to live is {ttl_s} s: it must be more than 0, and finite")
    return max(round(ttl_s * 1000), 1)


def attachment(lease: LeaseLike | None, ttl_s: float | None) -> tuple[int, int]:
    """Return the two fields of a put that say when its key ends: the lease field, and an option.

    One field serves two purposes. It holds the number of a lease, or 0 for none. If the option is EXPIRES, it holds a
    time to live in ms instead.
    Raises: BadRequest.
    """
    if ttl_s is None:
        return (0 if lease is None else lease_id(lease)), 0
    if lease is not None:
        raise BadRequest("give lease or ttl_s, not both")
    return to_ttl_ms(ttl_s), operations.EXPIRES

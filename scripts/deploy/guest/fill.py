"""Runs in the virtual machine: fills the store to its quota with values of two sizes, and empties it each time."""

from __future__ import annotations

import sys
from contextlib import suppress
from itertools import count

import paxoskv

STEP_BYTES = 500_000


def main() -> None:
    """Raises: PaxoskvError, unless every write is either applied or refused for the quota."""
    with paxoskv.sync.connect(timeout_s=120) as kv:
        for value_bytes in (250_000, 5_000):
            with suppress(paxoskv.QuotaExceeded):
                for step in count():
                    kv.put_many({f"fill/{step}/{at}": bytes(value_bytes) for at in range(STEP_BYTES // value_bytes)})
            deleted = kv.delete_range("fill/").deleted
            kv.put("greeting", "room again")
            sys.stdout.write(f"ok  the store is full with {deleted} values of {value_bytes} bytes, and is emptied\n")


if __name__ == "__main__":
    main()

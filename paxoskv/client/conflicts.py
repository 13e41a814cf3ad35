"""Decides how `transact` and a typed `update` go on after a conflict."""

from __future__ import annotations

from random import Random

from paxoskv.client.arguments import to_limit_s
from paxoskv.client.transport.request import backoff_s
from paxoskv.client_process.safe_logging import Log
from paxoskv.client_process.warn_once import place_of
from paxoskv.internal.systems import boot_s

log = Log(__name__)

_RANDOM = Random()


class Conflicts:
    """The conflicts of one call that runs `work`. warn_after_s: applies to a call without `timeout_s`."""

    def __init__(self, work: object, timeout_s: float | None, warn_after_s: float) -> None:
        self._work = work
        self._timeout_s = to_limit_s(timeout_s)
        self._warn_after_s = warn_after_s
        self._began_s = boot_s()  # A blocking caller has no event loop to ask, and a test may freeze `time.monotonic`.
        self._count = 0
        self._has_warned = False

    def next_pause_s(self) -> float:
        """Count a conflict, and return the pause before the next attempt. Raises: TimeoutError."""
        # Under contention, only one attempt at a time can succeed, so only the first repetition is immediate.
        pause_s = backoff_s(self._count, _RANDOM) if self._count else 0.0
        self._count += 1
        elapsed_s = boot_s() - self._began_s
        if self._timeout_s is not None:
            if elapsed_s >= self._timeout_s:
                raise TimeoutError(f"not applied: {self._explained(elapsed_s)}")
            return min(pause_s, self._timeout_s - elapsed_s)
        if elapsed_s >= self._warn_after_s and not self._has_warned:
            self._has_warned = True
            log.warning("%s. The call goes on: pass timeout_s to limit it", self._explained(elapsed_s))
        return pause_s

    def _explained(self, elapsed_s: float) -> str:
        return (
            f"{place_of(self._work)} still conflicts in attempt {self._count}, after {elapsed_s:.1f} s. Either others"
            " keep changing a key that it reads, or it writes that key through the client and conflicts with itself"
        )

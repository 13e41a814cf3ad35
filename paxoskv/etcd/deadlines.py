"""The header grpc-timeout: a call ends when its time is over, also if its client does not cancel it."""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Callable

from paxoskv.etcd.call_context import Context

CHECK_S = 0.1
_TIMEOUT = re.compile(rb"(\d{1,8})([HMSmun])")
_UNITS_S = {b"H": 3600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}


def timeout_s(header: bytes) -> float:
    """Return the time that a header allows. A malformed one sets no limit."""
    match = _TIMEOUT.fullmatch(header)
    return math.inf if match is None else int(match[1]) * _UNITS_S[match[2]]


class Deadlines:
    """Ends calls up to two checks after their deadline, and never before it.

    Go's client sends the header with most calls, and nearly all end before the first check. They need no timer.
    """

    def __init__(self, expire: Callable[[Context], None]) -> None:
        self._expire = expire
        self._calls: dict[Context, float | None] = {}

    def add(self, context: Context) -> None:
        """Watch a call that has the header."""
        if not self._calls:
            asyncio.get_running_loop().call_later(CHECK_S, self._check)
        self._calls[context] = None

    def _check(self) -> None:
        loop = asyncio.get_running_loop()
        now_s, calls, self._calls = loop.time(), self._calls, {}
        for context in [context for context in calls if context.call.is_open]:
            deadline_s = calls[context] or now_s + timeout_s(context.call.metadata[b"grpc-timeout"])
            if deadline_s <= now_s:
                self._expire(context)
            else:
                self._calls[context] = deadline_s
        if self._calls:
            loop.call_later(CHECK_S, self._check)

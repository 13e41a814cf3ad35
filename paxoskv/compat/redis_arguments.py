"""Checks what a program gives to the lock of redis-py: names, tokens, times and Lua scripts."""

from __future__ import annotations

import math
from decimal import Decimal
from numbers import Real
from typing import TypeVar

from paxoskv.errors import BadRequest

T = TypeVar("T")

_SCRIPT_REMEDIES = {
    "lua_extend": "to set the time instead of adding to it, call `extend(seconds, replace_ttl=True)`, or override"
    " `do_extend` in a subclass",
    "lua_release": "override `do_release` in a subclass",
    "lua_reacquire": "override `do_reacquire` in a subclass",
}
"""The attributes in which redis-py keeps its scripts. Programs such as RedBeat replace them."""

_METHODS_WITHOUT_LUA: list[object] = []


def runs_no_script(method: T) -> T:
    """Mark a method that would run a script in redis-py. An override does not inherit the mark, even with `wraps`."""
    _METHODS_WITHOUT_LUA.append(method)
    return method


class WithoutLua:
    """Raises TypeError for a script, unless the program has replaced the method that would run it in redis-py."""

    def __setattr__(self, name: str, value: object) -> None:
        if name in _SCRIPT_REMEDIES:
            self._refuse_script(name, value)
        super().__setattr__(name, value)

    def _refuse_scripts(self, *names: str) -> None:
        """Check these attributes, or all. A class can be given a script at any time, which `__setattr__` misses."""
        for name in names or _SCRIPT_REMEDIES:
            self._refuse_script(name, getattr(self, name, None))

    def _refuse_script(self, name: str, script: object) -> None:
        method = getattr(self, name.replace("lua_", "do_"))
        if script is not None and getattr(method, "__func__", None) in _METHODS_WITHOUT_LUA:
            raise TypeError(f"paxoskv runs no Lua, so it would ignore the script in {name}: {_SCRIPT_REMEDIES[name]}")


def to_bytes(what: str, given: object) -> bytes:
    """Encode a name or a token as redis-py does. Raises: TypeError."""
    if isinstance(given, bytes | bytearray | memoryview):
        return bytes(given)
    if isinstance(given, bool) or not isinstance(given, str | int | float):
        raise TypeError(f"the {what} of a lock must be str, bytes or a number, not {type(given)}")
    return (given if isinstance(given, str) else repr(given)).encode()


def to_seconds(argument: str, given: object) -> float:
    """Raises: TypeError, BadRequest."""
    if not isinstance(given, Real | Decimal):
        raise TypeError(f"{argument} must be a number of seconds, not {type(given)}")
    if not math.isfinite(given):
        raise BadRequest(f"{argument} is {given}: it must be a finite number of seconds")
    return float(given)


def round_up(seconds: float) -> float:
    """Return whole milliseconds. The client would round to the nearest, and the key could then expire early."""
    return math.ceil(Decimal(repr(seconds)).scaleb(3)) / 1000

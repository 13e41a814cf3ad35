"""The declaration of a fault, and its function, which injects the fault, yields, and heals it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from enum import Enum
from random import Random

from paxoskv.verification.verifier.cluster_under_test import ClusterUnderTest

Inject = Callable[[ClusterUnderTest, Random], AbstractAsyncContextManager[str]]
"""Entering injects the fault, and leaving heals it. The value describes the target."""

_Injector = Callable[[ClusterUnderTest, Random], AsyncIterator[str]]


class Lane(Enum):
    """Faults in one lane run one at a time, so that they do not undo each other. The lanes run concurrently."""

    NODES = "nodes"
    LINKS = "links"
    WORKERS = "workers"


class Need(Enum):
    """A requirement of a fault. The value describes it."""

    SHIM = "the fault injection library"
    FIVE_NODES = "5 nodes: with 3 the leader cannot lose its quorum while another node keeps one"


@dataclass(frozen=True, slots=True)
class Fault:
    """One kind of fault.

    rule_codes: its own code, and those of the rules in docs/rules.md that it tests. hold_s: the range of its duration.
    is_long: it takes so long that it runs only when requested by name.
    """

    name: str
    description: str
    rule_codes: str
    lane: Lane
    inject: Inject
    needs: tuple[Need, ...]
    hold_s: tuple[float, float]
    is_long: bool


DECLARED: dict[str, Fault] = {}
"""All kinds that were declared so far, by name."""


def fault(
    name: str,
    description: str,
    rule_codes: str,
    lane: Lane,
    *,
    needs: tuple[Need, ...] = (),
    hold_s: tuple[float, float] = (0.5, 2.5),
    is_long: bool = False,
) -> Callable[[_Injector], Inject]:
    """Declare a kind of fault. The code before the function's `yield` injects it, and the code after heals it."""

    def declare(function: _Injector) -> Inject:
        assert name not in DECLARED, f"two faults are called {name}"
        inject = asynccontextmanager(function)
        DECLARED[name] = Fault(name, description, rule_codes, lane, inject, needs, hold_s, is_long)
        return inject

    return declare


@asynccontextmanager
async def in_background(*loops: Coroutine[object, object, None]) -> AsyncIterator[None]:
    """Run endless loops while the context is open. Raises: the error of a loop that has ended before."""
    tasks = [asyncio.create_task(loop) for loop in loops]
    try:
        yield
        for task in tasks:
            if task.done():
                task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

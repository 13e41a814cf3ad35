"""The manual's health check works through many acquisitions, in both clients, and the error of a reused lock shows it.

The example's one write is replaced by a step in which the test asks the check.
"""

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from contextvars import Context

import pytest

import paxoskv
from paxoskv import LeaseLost
from tests.manual import blocks
from tests.support import eventually, wait_for

PATIENCE_S = 60.0
LOSSES = [False, False, True, False, True, False]
"""Whether the worker loses its lock, in each acquisition."""


@pytest.fixture
def example():
    (text,) = (block.text for block in blocks("docs/recipes.md") if "def is_healthy(" in block.text)
    return re.sub(r"kv\.guarded\(.*", "step()", text)


def for_asyncio(example):
    for blocking in ("def send_mail", "with paxoskv"):
        example = example.replace(blocking, f"async {blocking}")
    return example.replace("paxoskv.sync.", "paxoskv.").replace("step()", "await step()")


def test_a_thread_checks_a_worker_through_many_acquisitions(kv, example):
    def is_healthy():
        return checker.submit(program["is_healthy"]).result(PATIENCE_S)

    def step():
        assert is_healthy()
        if is_lost:
            kv.delete(program["latest"].key)
            wait_for(lambda: not is_healthy(), PATIENCE_S)

    program = {"paxoskv": paxoskv, "kv": kv, "step": step}
    exec(example, program)
    with ThreadPoolExecutor(1) as checker:
        for is_lost in LOSSES:
            assert is_healthy()
            with pytest.raises(LeaseLost) if is_lost else nullcontext():
                program["send_mail"]()


async def test_a_task_checks_a_worker_through_many_acquisitions(node, example):
    async def ask():
        return program["is_healthy"]()

    async def is_healthy():
        """Ask from a task that the worker has started, and from one that has nothing to do with it."""
        return {await asyncio.create_task(ask(), context=context) for context in (None, Context())}

    async def step():
        assert await is_healthy() == {True}
        if is_lost:
            await kv.delete(program["latest"].key)
            await eventually(program["latest"].lost.is_set, PATIENCE_S)
            assert await is_healthy() == {False}

    async with paxoskv.connect(node.endpoint, timeout_s=PATIENCE_S) as kv:
        program = {"paxoskv": paxoskv, "kv": kv, "step": step}
        exec(for_asyncio(example), program)
        for is_lost in LOSSES:
            assert await is_healthy() == {True}
            with pytest.raises(LeaseLost) if is_lost else nullcontext():
                await program["send_mail"]()


def test_the_error_of_a_check_on_a_reused_object_shows_the_check_of_the_manual(kv, example):
    lock = paxoskv.sync.Lock(kv, "mailer", ttl_s=600)
    with ThreadPoolExecutor(1) as checker:
        with lock:
            assert not checker.submit(lambda: lock.is_lost).result(PATIENCE_S)
        with lock, pytest.raises(RuntimeError, match="For a health check") as refusal:
            checker.submit(lambda: lock.is_lost).result(PATIENCE_S)
    as_in_the_error = example.replace("paxoskv.sync.", "").replace('"mailer"', "name")
    for part in ("with Lock(kv, name) as latest", "latest.is_lost", "NotHeld"):
        assert part in str(refusal.value)
        assert part in as_in_the_error

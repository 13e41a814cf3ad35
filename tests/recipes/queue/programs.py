"""Lets one test use a queue of either client."""

import asyncio
import inspect
from contextlib import asynccontextmanager
from datetime import UTC, datetime

from paxoskv.recipes.base import clock_periods


class Program:
    """module: has the recipes for the client `kv`."""

    def __init__(self, module, kv):
        self.module = module
        self.kv = kv

    async def do(self, method, *args, **kwargs):
        """Call a method of either client."""
        if inspect.iscoroutinefunction(method):
            return await method(*args, **kwargs)
        return await asyncio.to_thread(method, *args, **kwargs)

    @asynccontextmanager
    async def working(self, queue, **options):
        running = asyncio.create_task(self.do(queue.run_forever, **options))
        try:
            yield
        finally:
            await self.do(queue.stop)
            await running


def after(seconds):
    return datetime.fromtimestamp(clock_periods.now_s() + seconds, UTC)

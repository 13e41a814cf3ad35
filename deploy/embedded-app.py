"""A FastAPI application that embeds its nodes. embedded-compose.yaml and embedded-kubernetes.yaml run it as app.py.

It has live settings, and a task that runs in one worker at a time. The guard rejects the writes of a worker that has
lost the election, so each tick is recorded once.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from fastapi import FastAPI, Response

import paxoskv
from paxoskv import ops


@dataclass
class Config:
    greeting: str = "hello"
    tick_s: float = 1.0


kv = paxoskv.serve(
    os.environ["DATA"],
    me=os.environ["ME"],
    members=os.environ["MEMBERS"],
    secret=os.environ.get("PAXOSKV_SECRET"),
    initial_cluster_state=os.environ.get("CLUSTER_STATE", "new"),
    listen_http=os.environ.get("LISTEN_HTTP"),
)
settings = paxoskv.Settings(kv, "config/", Config, begin_with_defaults=True)
election = paxoskv.Election(kv, "scheduler", ttl_s=3)


async def schedule() -> None:
    while True:
        tick = int((await kv.get("tick")).value or 0) + 1
        record = [ops.put("tick", str(tick)), ops.put(f"ticks/{tick}", str(os.getpid()))]
        await kv.guarded(election.guard).txn(then=record)
        await asyncio.sleep(settings.current.tick_s)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with kv, settings, asyncio.TaskGroup() as tasks:
        scheduler = tasks.create_task(election.lead(schedule))
        yield
        scheduler.cancel()


app = FastAPI(lifespan=lifespan)


@app.get("/ready")
async def ready() -> Response:
    return Response(status_code=200 if await kv.ready() else 503)


@app.post("/visits/{name}")
async def visit(name: str) -> str:
    visits = await kv.incr(f"visits/{name}")
    return f"{settings.current.greeting}, {name}: visit {visits.value}"

"""Starts a worker of an ASGI server. uvicorn runs no exit handlers, so the server's lifespan events stop the jobs."""

import asyncio
import os

from django.core.asgi import get_asgi_application

import paxoskv

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "mysite.settings")
views = get_asgi_application()

from shop.jobs import jobs  # noqa: E402 - Django must be set up first


async def application(scope, receive, send):
    if scope["type"] != "lifespan":
        await views(scope, receive, send)
        return
    await receive()
    try:
        jobs.start()
    except Exception as error:  # noqa: BLE001 - the server logs it and exits
        await send({"type": "lifespan.startup.failed", "message": repr(error)})
        return
    await send({"type": "lifespan.startup.complete"})
    await receive()
    await asyncio.to_thread(paxoskv.sync.close_all)
    await send({"type": "lifespan.shutdown.complete"})

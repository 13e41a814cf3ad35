"""What the event loop of a test does with late connections. An unclosed socket fails whichever test collects it."""

import asyncio
from contextlib import suppress

from tests.support import eventually

CLOSING_S = 5.0
"""A connection that stays open for this long after its test was forgotten, and causes its ResourceWarning."""


def close_patiently(loop: asyncio.AbstractEventLoop) -> None:
    """Make a loop wait, before it closes, for the connections that have yet to notice that the other side has left."""
    close = loop.close

    def are_closed() -> bool:
        return all(transport._sock is None for transport in loop._transports.values())

    def close_later() -> None:
        if not loop.is_closed() and not are_closed():
            with suppress(AssertionError):
                loop.run_until_complete(eventually(are_closed, CLOSING_S))
        close()
        # asyncio reports abandoned tasks and futures when they are collected, which is in the log of a later test.
        loop.set_exception_handler(lambda *_: None)

    loop.close = close_later


def close_late_connections() -> None:
    """Work around asyncio, which leaks a connection if its server closes in the turn after accepting it."""
    hand_over = asyncio.SelectorEventLoop._accept_connection2

    async def hand_over_or_close(
        loop, factory, connection, extra, sslcontext=None, server=None, *more, **named
    ) -> None:
        if server is not None and not server.sockets:
            connection.close()
        else:
            await hand_over(loop, factory, connection, extra, sslcontext, server, *more, **named)

    asyncio.SelectorEventLoop._accept_connection2 = hand_over_or_close

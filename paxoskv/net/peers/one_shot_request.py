"""One question to a peer port and its answer, on a connection of their own."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from paxoskv.net.dialling import Dialler, retrieve_error
from paxoskv.net.peers.handshake import Refused
from paxoskv.net.stream import FrameStream
from paxoskv.net.tls.certificate_names import names_a_node

ANSWER_BYTES_MAX = 1 << 18


async def exchange(dialler: Dialler, question: Callable[[], bytes]) -> bytes:
    """Return the payload of the answer. Raises: Refused, if TLS shows that it is not a node; OSError, TimeoutError.

    question: called once connected, so that it is not older than the process that answers.
    """
    connection = _Connection(question)
    try:
        await dialler.connect(lambda: connection)
        return await dialler.step("it accepts connections but does not answer", connection.answer)
    finally:
        connection.abort("answered")


class _Connection(FrameStream):
    def __init__(self, question: Callable[[], bytes]) -> None:
        super().__init__(ANSWER_BYTES_MAX)
        self.answer: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self.answer.add_done_callback(retrieve_error)
        self._question = question

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if transport.get_extra_info("sslcontext") and not names_a_node(transport.get_extra_info("peercert") or {}):
            self._fail(Refused("its certificate is not that of a node"))
            return
        self.hello_done(ANSWER_BYTES_MAX)
        self.send(self._question())

    def on_payload(self, payload: bytes) -> None:
        if not self.answer.done():
            self.answer.set_result(bytes(payload))

    def on_closed(self, reason: str) -> None:
        self._fail(ConnectionError(reason))

    def _fail(self, error: Exception) -> None:
        if not self.answer.done():
            self.answer.set_exception(error)

"""The messages that arrive on a stream: reassembled from frames, and read one after the other."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from paxoskv.grpc.http2 import MESSAGE_HEAD
from paxoskv.grpc.status import Code, RpcError


class Inbox:
    """The received bytes of a stream that nobody has read yet.

    on_read: called with the number of bytes that a message has freed.
    """

    def __init__(self, message_bytes_max: int, on_read: Callable[[int], None]) -> None:
        self.buffer = bytearray()
        self.has_ended = False
        self._bytes_max = message_bytes_max
        self._on_read = on_read
        self._waiter: asyncio.Future[None] | None = None

    def add(self, data: bytes, is_last: bool) -> None:
        """Take the payload of a frame."""
        self.buffer += data
        self.has_ended = is_last
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def take(self) -> bytes | None:
        """Return the next message, None if no complete one is there. Raises: RpcError."""
        if len(self.buffer) < MESSAGE_HEAD.size:
            return None
        is_compressed, size = MESSAGE_HEAD.unpack_from(self.buffer)
        if is_compressed:  # a few compressed bytes could cost megabytes of work
            raise RpcError(Code.UNIMPLEMENTED, "grpc: compressed messages are not supported: switch compression off")
        if size > self._bytes_max:
            text = f"grpc: received message larger than max ({size} vs. {self._bytes_max})"
            raise RpcError(Code.RESOURCE_EXHAUSTED, text)
        end = MESSAGE_HEAD.size + size
        if len(self.buffer) < end:
            return None
        message = bytes(memoryview(self.buffer)[MESSAGE_HEAD.size : end])
        del self.buffer[:end]
        self._on_read(end)
        return message

    async def receive(self) -> bytes | None:
        """Wait for the next message. Return None after the last one. Raises: RpcError."""
        while (message := self.take()) is None and not self.has_ended:
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        if message is None and self.buffer:
            raise RpcError(Code.INTERNAL, "grpc: the stream ends in the middle of a message")
        return message

"""A transport without a socket."""

from __future__ import annotations

import asyncio
from typing import Any

from paxoskv.net import protocol
from paxoskv.net.frames import ANSWER_FRAME_BYTES_MAX, FrameReader


class Pipe(asyncio.Transport):
    """The remote end of a connection. It collects what the node writes, and reports closing to the protocol."""

    def __init__(self) -> None:
        super().__init__()
        self.written = bytearray()
        self.is_closed = False
        self._protocol: asyncio.Protocol | None = None

    def connect(self, stream: asyncio.Protocol) -> None:
        """Attach `stream` to this transport."""
        self._protocol = stream
        stream.connection_made(self)

    def feed(self, data: bytes) -> None:
        """Deliver bytes, unless the connection is closed."""
        assert self._protocol is not None, "fed before it was connected"
        if not self.is_closed:
            self._protocol.data_received(data)

    def payloads(self) -> list[tuple[Any, ...]]:
        """Take the messages that the node has written so far. All its frames must be valid."""
        said, self.written = bytes(self.written), bytearray()
        decoded = map(protocol.decode, FrameReader(ANSWER_FRAME_BYTES_MAX).feed(said))
        return [message for fields in decoded for message in (fields if type(fields[0]) is tuple else (fields,))]

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return ("127.0.0.1", 9) if name == "peername" else default

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def is_closing(self) -> bool:
        return self.is_closed

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self.is_closed:
            self.written += data

    def close(self) -> None:
        self.abort()

    def abort(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            assert self._protocol is not None, "closed before it was connected"
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

"""Typed calls to a server with etcd's API, for the import, the verifier and the measurements."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from paxoskv.etcd.messages import AuthenticateRequest
from paxoskv.etcd.methods import AUTHENTICATE, Method
from paxoskv.grpc.client import Channel, ClientCall
from paxoskv.grpc.protobuf import BadMessage, Message, decode, encode
from paxoskv.grpc.status import Code, RpcError


async def call[Request: Message, Response: Message](
    channel: Channel, method: Method[Request, Response], request: Request
) -> Response:
    """Send one request, and return its response. Raises: RpcError."""
    return _decoded(method, await channel.unary(method.path, encode(request)))


async def log_in(channel: Channel, user: str, password: str) -> None:
    """Make all further calls of a channel as a user. Raises: RpcError."""
    channel.metadata.pop(b"token", None)
    channel.metadata[b"token"] = (await call(channel, AUTHENTICATE, AuthenticateRequest(user, password))).token.encode()


class Stream[Request: Message, Response: Message]:
    """A call with many requests or responses."""

    def __init__(self, method: Method[Request, Response], raw: ClientCall) -> None:
        self._method = method
        self._raw = raw

    def send(self, request: Request) -> None:
        """Send a request."""
        self._raw.send(encode(request))

    async def receive(self) -> Response:
        """Wait for the next response. Raises: RpcError, also when the server ends the call."""
        if (response := await self._raw.receive()) is None:
            raise RpcError(Code.UNAVAILABLE, f"the server has ended {self._method.path}")
        return _decoded(self._method, response)


@contextmanager
def stream[Request: Message, Response: Message](
    channel: Channel, method: Method[Request, Response]
) -> Iterator[Stream[Request, Response]]:
    """Keep a call open until the end of the block. Raises: RpcError."""
    with channel.open(method.path) as raw:
        yield Stream(method, raw)


def _decoded[Request: Message, Response: Message](method: Method[Request, Response], response: bytes) -> Response:
    try:
        return decode(method.response, response)
    except BadMessage as error:
        raise RpcError(Code.INTERNAL, f"the response of {method.path} is malformed: {error}") from None

"""One of the two servers, as the programs see it. Its answers are plain dictionaries."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import msgspec

from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.client import Stream, call, stream
from paxoskv.etcd.methods import Method
from paxoskv.grpc.client import Channel
from paxoskv.grpc.protobuf import Message
from paxoskv.grpc.status import RpcError
from scripts.etcd.differential.generator import ROOT, STRANGER, Step

Answer = dict[str, Any]
"""The fields of a response, or only "error"."""
_PROGRESS_POLL_S = 0.05


def _fields(response: Message) -> Answer:
    answer: Answer = msgspec.to_builtins(response, builtin_types=(bytes,))
    return answer


class Server:
    """A connection, and the tokens that the users have got through it."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._tokens = {STRANGER: b"unknown.1"}

    def _act_as(self, user: str) -> None:
        self._channel.metadata = {b"token": self._tokens[user]} if user in self._tokens else {}

    async def as_root[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request
    ) -> Response:
        """Make a call that is not compared. Raises: RpcError."""
        self._act_as(ROOT)
        return await call(self._channel, method, request)

    async def answer(self, step: Step) -> Answer:
        """Make a call. A lease whose id the server has chosen is revoked at once, because the ids differ."""
        self._act_as(step.user)
        try:
            if step.method.has_requests:
                with stream(self._channel, step.method) as opened:
                    opened.send(step.request)
                    response = await opened.receive()
            else:
                response = await call(self._channel, step.method, step.request)
        except RpcError as error:
            return {"error": f"{error.code.name}: {error.message}"}
        if step.method is methods.AUTHENTICATE:
            self._tokens[step.request.name] = response.token.encode()
        elif step.method is methods.GRANT and not step.request.ID:
            await self.as_root(methods.REVOKE, m.LeaseId(response.ID))
        return _fields(response)

    @contextmanager
    def watching(self, user: str) -> Iterator[Watches]:
        """Open a stream for watches."""
        self._act_as(user)
        with stream(self._channel, methods.WATCH) as opened:
            yield Watches(opened)

    async def remove_users(self) -> None:
        """Switch authentication off, and remove all users and roles. Raises: RpcError."""
        if ROOT in self._tokens:
            await self.as_root(methods.AUTH_DISABLE, m.Empty())
        self._tokens = {STRANGER: self._tokens[STRANGER]}
        for user in (await self.as_root(methods.USER_LIST, m.Empty())).users:
            await self.as_root(methods.USER_DELETE, m.NameRequest(user))
        for role in (await self.as_root(methods.ROLE_LIST, m.Empty())).roles:
            await self.as_root(methods.ROLE_DELETE, m.RoleRequest(role))

    async def remove_keys(self) -> int:
        """Remove all leases and keys. Return the revision. Raises: RpcError."""
        for lease in (await self.as_root(methods.LEASES, m.Empty())).leases:
            await self.as_root(methods.REVOKE, lease)
        deleted = await self.as_root(methods.DELETE_RANGE, m.DeleteRangeRequest(b"\0", b"\0"))
        assert deleted.header is not None
        return deleted.header.revision


class Watches:
    """A stream, and all that it has told. How events are grouped into responses depends on timing, and is left out."""

    def __init__(self, opened: Stream[m.WatchRequest, m.WatchResponse]) -> None:
        self._stream = opened
        self._told: list[Answer] = []
        self._open: dict[int, Answer] = {}

    async def create(self, requests: Sequence[m.WatchCreateRequest]) -> None:
        """Create watches, one after the other."""
        for request in requests:
            self._stream.send(m.WatchRequest(create_request=request))
            while not (await self._receive()).created:
                pass

    async def finish(self) -> list[Answer]:
        """Wait for all events, and cancel the watches. Return the responses and events of each."""
        while self._open and not await self._has_caught_up():
            pass
        for watch_id in list(self._open):
            self._cancel(watch_id)
        while self._open:
            await self._receive()
        return self._told

    async def _has_caught_up(self) -> bool:
        """etcd ignores a request for progress while a watch is behind."""
        self._stream.send(m.WatchRequest(progress_request=m.Empty()))
        with suppress(TimeoutError):
            async with asyncio.timeout(_PROGRESS_POLL_S):
                while (await self._receive()).watch_id != -1:
                    pass
                return True
        return False

    def _cancel(self, watch_id: int) -> None:
        self._stream.send(m.WatchRequest(cancel_request=m.WatchCancelRequest(watch_id)))

    async def _receive(self) -> m.WatchResponse:
        response = await self._stream.receive()
        if response.created:
            self._told.append({"created": _fields(response), "events": [], "canceled": None})
            if not response.canceled:
                self._open[response.watch_id] = self._told[-1]
        elif response.canceled and response.watch_id in self._open:
            self._open.pop(response.watch_id)["canceled"] = _fields(response)
            if response.compact_revision:  # etcd counts the watch as behind until its client cancels it
                self._cancel(response.watch_id)
        elif response.events:
            self._open[response.watch_id]["events"] += map(_fields, response.events)
        return response

"""Read keys, changes and leases from etcd. When a member fails, the next one is asked."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from itertools import count
from ssl import SSLContext

from paxoskv.aio import Entry
from paxoskv.cli.common.failures import DENIED, UNAVAILABLE, Failure, UsageFailure
from paxoskv.cli.common.options import shown
from paxoskv.cli.migration.from_etcd.write_plan import KeyWrite
from paxoskv.client.arguments import Endpoint
from paxoskv.client.transport.login import login_hint
from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.client import Stream, call, log_in, stream
from paxoskv.grpc.client import Channel, new_channel
from paxoskv.grpc.protobuf import MASK_64, signed
from paxoskv.grpc.status import Code, RpcError
from paxoskv.net.dialling import NO_LOOKUP, SLOW_LOOKUP, Dialler
from paxoskv.net.protocol import prefix_end

PASSWORD_VARIABLE = "ETCDCTL_PASSWORD"

PAGE_KEYS_MIN = 16
PAGE_KEYS_MAX = 4096
PAGE_BYTES = 4 << 20
"""Pages double until they have this size, because etcd limits them only by their number of keys."""
RETRY_S = 0.1

_ALL = b"\0"
_DENIALS = ("permission denied", "user name is empty", "authentication failed", "authentication is not enabled")


class OutOfStep(Exception):
    """The changes cannot be followed any further. All keys have to be compared again."""


class Source:
    """An etcd cluster. Every read may raise Failure or OutOfStep.

    login: a user and the password. timeout_s: for one request. report: prints a line of progress.
    prefix: only the keys that begin with it are asked for, because the user may have no right to read others.
    is_patient: whether to keep trying after all members have failed for twice that time.
    """

    def __init__(
        self,
        endpoints: Sequence[Endpoint],
        ssl: SSLContext | None,
        login: tuple[str, str] | None,
        timeout_s: float,
        report: Callable[[str], None],
        prefix: bytes = b"",
    ) -> None:
        self.prefix = prefix
        self.is_patient = False
        self._start, self._end = prefix or _ALL, prefix_end(prefix) or _ALL
        self._endpoints = list(endpoints)
        self._diallers = {one: Dialler(one.host, one.port, ssl, patience_s=timeout_s) for one in endpoints}
        self._ssl = ssl
        self._login = login
        self._timeout_s = timeout_s
        self._report = report
        self._cluster: int | None = None
        self._connection = AsyncExitStack()
        self._channel: Channel | None = None
        self._watch: Stream[m.WatchRequest, m.WatchResponse] | None = None

    async def disconnect(self) -> None:
        """Close the connection and its watch. The next read opens another."""
        self._channel = self._watch = None
        await self._connection.aclose()

    async def revision(self) -> int:
        """Return a revision that includes every finished write."""
        return (await self._retrying(self._header)).revision

    async def pages(self, revision: int) -> AsyncIterator[list[Entry]]:
        """Yield all keys as they were at a revision."""
        start, limit = self._start, PAGE_KEYS_MIN

        async def read(channel: Channel) -> m.RangeResponse:
            nonlocal limit
            asked, limit = limit, PAGE_KEYS_MIN  # in case that the page fails because of its size
            page = await call(channel, methods.RANGE, m.RangeRequest(start, self._end, asked, revision))
            limit = min(2 * asked, PAGE_KEYS_MAX) if sum(len(kv.value) for kv in page.kvs) < PAGE_BYTES else asked
            return page

        while kvs := (await self._retrying(read)).kvs:
            yield [
                Entry(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease & MASK_64)
                for kv in kvs
            ]
            start = kvs[-1].key + b"\0"

    async def unchanged_until(self, revision: int, keys: int) -> int | None:
        """Return the present revision if the keys are as they were at an earlier one, or None if a change is due.

        keys: how many there were. If no key is newer and their number is the same, none has been deleted either.
        etcd reads every key to answer this. A watch's progress would be cheaper, but in many versions of etcd it can
        overtake the events.
        """
        request = m.RangeRequest(self._start, self._end, limit=1, keys_only=True, min_mod_revision=revision + 1)

        async def read(channel: Channel) -> int | None:
            newer = await call(channel, methods.RANGE, request)
            return None if newer.kvs or newer.count != keys else _header_of(newer).revision

        return await self._retrying(read)

    async def changes(self, after: int, goal: int, wait_s: float | None = None) -> dict[int, list[KeyWrite]]:
        """Return a page of changes by revision.

        wait_s: return what has arrived after this time, which may be nothing. Without it, there has to be a change at
        `goal` or later, because silence counts as a failure.
        """
        deadline_s = None if wait_s is None else asyncio.get_running_loop().time() + wait_s

        async def read(channel: Channel) -> m.WatchResponse | None:
            if self._watch is None:
                self._watch = self._connection.enter_context(stream(channel, methods.WATCH))
                # One revision early: etcd may leave out the deletes of the very revision at which it was compacted.
                self._watch.send(m.WatchRequest(m.WatchCreateRequest(self._start, self._end, after)))
            response = None
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline_s):
                    response = await self._watch.receive()
            if response is not None and response.canceled:
                code = Code.OUT_OF_RANGE if response.compact_revision else Code.UNAVAILABLE
                raise RpcError(code, response.cancel_reason or f"revision {after} has been compacted")
            return response

        revisions: dict[int, list[KeyWrite]] = {}
        size_bytes = 0
        while after < goal and len(revisions) < PAGE_KEYS_MAX and size_bytes < PAGE_BYTES:
            if (response := await self._retrying(read)) is None:
                break
            for event in response.events:
                if (kv := event.kv) is not None and kv.mod_revision > after:
                    change = KeyWrite(kv.key) if event.type else KeyWrite(kv.key, kv.value, kv.lease & MASK_64)
                    revisions.setdefault(kv.mod_revision, []).append(change)
                    size_bytes += change.size_bytes
            after = next(reversed(revisions), after)
        return revisions

    async def leases(self) -> set[int]:
        """Return the leases that one member knows. It may be behind."""
        listed = await self._retrying(lambda channel: call(channel, methods.LEASES, m.Empty()))
        return {lease.ID & MASK_64 for lease in listed.leases}

    async def ttls_s(self, leases: Sequence[int]) -> list[int]:
        """Return the time for which each lease was granted, or 0 if it has ended."""

        async def read(channel: Channel) -> list[m.LeaseTimeToLiveResponse]:
            requests = [m.LeaseTimeToLiveRequest(signed(lease)) for lease in leases]
            return await asyncio.gather(*(call(channel, methods.TIME_TO_LIVE, request) for request in requests))

        return [response.grantedTTL for response in await self._retrying(read)]

    async def _retrying[T](self, read: Callable[[Channel], Awaitable[T]]) -> T:
        problems: dict[Endpoint, str] = {}
        deadline_s = time.monotonic() + 2 * self._timeout_s
        for attempt in count(1):
            endpoint = self._endpoints[0]
            try:
                async with asyncio.timeout(self._timeout_s):
                    self._channel = self._channel or await self._connect(endpoint)
                    return await read(self._channel)
            except (OSError, RpcError) as error:
                self._raise_if_final(error)
                reason = str(error) or f"no answer within {self._timeout_s:g} s"
                problem = f"{endpoint}: {SLOW_LOOKUP if self._diallers[endpoint].is_looking_up else reason}"
            if self._cluster is not None and endpoint not in problems:
                self._report(f"cannot read from etcd at {problem}; trying again")
            problems[endpoint] = problem
            await self.disconnect()
            self._endpoints.append(self._endpoints.pop(0))
            is_late = self._cluster is None or (not self.is_patient and time.monotonic() > deadline_s)
            if is_late and attempt >= len(self._endpoints):
                break
            await asyncio.sleep(RETRY_S)
        hint = ". For TLS, see --etcd-ca and --etcd-cert" if self._cluster is None else ". The copy is not complete"
        if self._cluster is None and all(NO_LOOKUP in one for one in problems.values()):
            hint = ""
        raise Failure(UNAVAILABLE, "etcd_unavailable", f"cannot read from etcd at {'; '.join(problems.values())}{hint}")

    async def _connect(self, endpoint: Endpoint) -> Channel:
        channel = new_channel(endpoint.host, endpoint.port, self._ssl)
        await self._diallers[endpoint].connect(lambda: channel, self._timeout_s)
        await self._connection.enter_async_context(channel)
        if self._login is not None:
            await log_in(channel, *self._login)
        cluster = (await self._header(channel)).cluster_id
        if self._cluster not in (None, cluster):
            raise UsageFailure(f"{endpoint} belongs to another etcd cluster than the one that was copied")
        self._cluster = cluster
        return channel

    async def _header(self, channel: Channel) -> m.ResponseHeader:
        return _header_of(await call(channel, methods.RANGE, m.RangeRequest(self._start, count_only=True)))

    def _raise_if_final(self, error: OSError | RpcError) -> None:
        """Raise if another member would answer the same."""
        if isinstance(error, RpcError) and error.code == Code.OUT_OF_RANGE:
            raise OutOfStep(f"etcd says: {error}")
        if isinstance(error, RpcError) and any(text in error.message for text in _DENIALS):
            refused = self._login if "authentication failed" in error.message else None
            hint = login_hint(*refused, PASSWORD_VARIABLE) if refused else ""
            keys = f"the keys that begin with {shown(self.prefix)}" if self.prefix else "all keys"
            message = f"etcd does not let us read {keys}: {error}{hint}. See --etcd-user and --etcd-prefix"
            raise Failure(DENIED, "etcd_denied", message)


def _header_of(response: m.RangeResponse) -> m.ResponseHeader:
    if response.header is None:
        raise RpcError(Code.INTERNAL, "the response has no header")
    return response.header

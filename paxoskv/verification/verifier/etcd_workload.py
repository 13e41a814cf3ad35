"""Clients and watches that use etcd's API. They share their keys and their history with the other clients."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import count, islice, zip_longest
from random import Random

from paxoskv.client.arguments import interval
from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.client import call, stream
from paxoskv.etcd.methods import Method
from paxoskv.grpc.client import Channel, connect
from paxoskv.grpc.protobuf import Message
from paxoskv.grpc.status import Code, RpcError
from paxoskv.launcher.nodes import deadline, poll
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.verification.checker import Step, Txn, TxnOutcome
from paxoskv.verification.verifier.watch_lag_estimate import WriteVolume
from paxoskv.verification.verifier.watch_recorder import SETTLE_TIMEOUT_S, WatchEvent
from paxoskv.verification.verifier.workload import OPERATION_TIMEOUTS_S, PAUSE_AFTER_ERROR_S, Workload, accounts_of

STEPS_PER_CONNECTION = 100
LEASE_TTL_S = 1_000_000_000
"""These leases never expire, because the history has no operation for that. `expiry_workload` lets leases expire."""

_MIX = {"get": 35, "put": 27, "cas": 20, "delete": 3, "transfer": 6, "lease": 3}
_CAUSED_BY_FAULTS = (Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED)

SILENCE_S = 2.0
MOVE_CHANCE = 0.01
PROGRESS_CHANCE = 0.1
"""The probabilities, after each response, of moving to another node and of requesting a progress notification."""
_PAUSE_S = 0.05


def is_surprising(error: OSError | RpcError) -> bool:
    """Return whether no fault can explain an error. The API's first use is refused while a member is down or old."""
    return isinstance(error, RpcError) and error.code not in _CAUSED_BY_FAULTS and "the first use" not in error.message


def revision_of(response: m.Response) -> int:
    """Return the revision in the header. Raises: RpcError."""
    if response.header is None:
        raise RpcError(Code.INTERNAL, f"a {type(response).__name__} has no header")
    return response.header.revision


class EtcdWorkload:
    """All of these clients. answered: how many of their operations have a known result. surprises: in words."""

    def __init__(self, shared: Workload, seed: int) -> None:
        self.shared = shared
        self.answered = 0
        self.surprises: list[str] = []
        self._seed = seed

    async def run_client(self, number: int, ports: Callable[[], Sequence[int]], stop: asyncio.Event) -> None:
        """Do one operation after the other until `stop`. Like etcd's own clients, never repeat a write."""
        random = Random(f"{self._seed} client {number}")
        marks = (b"%d.%d" % (number, step) for step in count(1))
        while not stop.is_set():
            try:
                async with await connect(LOOPBACK, random.choice(ports())) as channel:
                    await _Connection(self, channel, random).work(islice(marks, STEPS_PER_CONNECTION), stop)
            except (OSError, RpcError) as error:
                if is_surprising(error):
                    self.surprises.append(f"a client of etcd's API received: {error}")
                await asyncio.sleep(PAUSE_AFTER_ERROR_S)


class _Connection:
    """One connection to one node, and one process of the history. It ends with its first error."""

    def __init__(self, owner: EtcdWorkload, channel: Channel, random: Random) -> None:
        self._owner = owner
        self._shared = owner.shared
        self._recorder = owner.shared.recorder
        self._history = self._recorder.history
        self._process = self._history.new_process()
        self._channel = channel
        self._random = random
        self._timeout_s = random.choice(OPERATION_TIMEOUTS_S)
        self._leased_key = b""

    async def work(self, marks: Iterator[bytes], stop: asyncio.Event) -> None:
        # Writes to a node that cannot serve would fill the history with unknown outcomes.
        await self._call(methods.RANGE, m.RangeRequest(b"ready"))
        for mark in marks:
            if stop.is_set():
                return
            (kind,) = self._random.choices(list(_MIX), list(_MIX.values()))
            keys = self._shared.keys
            match kind:
                case "get":
                    await self._get(keys.take(self._random))
                case "put":
                    await self._put(keys.take(self._random), mark)
                case "cas":
                    key = keys.take(self._random)
                    await self._cas(key, self._recorder.known.get(key), mark)
                case "delete":
                    key = keys.take(self._random)
                    deleted = await self._recorded("delete", key, None, methods.DELETE_RANGE, m.DeleteRangeRequest(key))
                    self._ok(deleted)
                case "transfer":
                    await self._transfer(self._shared.banks.take(self._random))
                case "lease":
                    await self._lease(mark)

    async def _get(self, key: bytes) -> None:
        response = await self._recorded("get", key, None, methods.RANGE, m.RangeRequest(key))
        value = self._recorder.known[key] = response.kvs[0].value if response.kvs else None
        self._ok(response, value)

    async def _put(self, key: bytes, value: bytes, lease: int = 0) -> None:
        response = await self._recorded("put", key, value, methods.PUT, m.PutRequest(key, value, lease))
        self._ok(response)
        self._recorder.known[key] = value

    async def _cas(self, key: bytes, expected: bytes | None, value: bytes) -> None:
        request = _txn_request(Txn(((key, expected),), (Step("put", key, value),)))
        response = await self._recorded("cas", key, (expected, value), methods.TXN, request)
        record = self._history.ok if response.succeeded else self._history.fail
        record(self._process, time_ns=time.monotonic_ns(), revision=revision_of(response))

    async def _transfer(self, bank: bytes) -> None:
        """Read all accounts, then move an amount between two of them unless they have changed."""
        held = await self._look(accounts_of(bank))
        if total := sum(int(value or 0) for value in held.values()):
            self._shared.unbalanced.append(f"the accounts of {bank.decode()} held {total} together")
        giver, taker = self._random.sample(list(held), 2)
        amount = self._random.randrange(1, 100)
        puts = (Step("put", key, b"%d" % (int(held[key] or 0) + by)) for key, by in ((giver, -amount), (taker, amount)))
        txn = Txn(((giver, held[giver]), (taker, held[taker])), tuple(puts))
        response = await self._recorded("txn", b"", txn, methods.TXN, _txn_request(txn))
        self._ok(response, TxnOutcome(response.succeeded, (None,) * len(response.responses)))

    async def _look(self, accounts: list[bytes]) -> dict[bytes, bytes | None]:
        """Read accounts with one range, or with a transaction that only reads."""
        txn = Txn((), tuple(Step("get", account) for account in accounts))
        response: m.RangeResponse | m.TxnResponse
        if self._random.random() < 0.5:
            request = m.RangeRequest(accounts[0], accounts[-1] + b"\0")
            response = await self._recorded("txn", b"", txn, methods.RANGE, request)
            kvs = response.kvs
        else:
            response = await self._recorded("txn", b"", txn, methods.TXN, _txn_request(txn))
            kvs = [kv for one in response.responses if one.response_range for kv in one.response_range.kvs]
        held = dict.fromkeys(accounts) | {kv.key: kv.value for kv in kvs}
        self._ok(response, TxnOutcome(True, tuple(held.values())))
        return held

    async def _lease(self, mark: bytes) -> None:
        """Put a key under a lease. Only this connection writes that key, so revoking the lease is a delete."""
        key = self._leased_key = self._leased_key or self._shared.keys.fresh()
        lease = m.LeaseId((await self._call(methods.GRANT, m.LeaseGrantRequest(LEASE_TTL_S))).ID)
        await self._put(key, mark, lease.ID)
        await self._expect_lease(lease, LEASE_TTL_S, [key])
        self._ok(await self._recorded("delete", key, None, methods.REVOKE, lease))
        await self._get(key)
        await self._expect_lease(lease, 0, [])

    async def _expect_lease(self, lease: m.LeaseId, ttl_s: int, keys: list[bytes]) -> None:
        found = await self._call(methods.TIME_TO_LIVE, m.LeaseTimeToLiveRequest(lease.ID, keys=True))
        renewed = await self._call(methods.KEEP_ALIVE, lease)
        if (found.grantedTTL, renewed.TTL, list(found.keys)) != (ttl_s, ttl_s, keys):
            self._owner.surprises.append(f"a lease of {ttl_s} s with the keys {keys} is shown as {found}, {renewed}")

    async def _recorded[Request: Message, Response: Message](
        self,
        f: str,
        key: bytes,
        value: bytes | tuple[bytes | None, bytes] | Txn | None,
        method: Method[Request, Response],
        request: Request,
    ) -> Response:
        """Record the invocation, and a failure. The caller records the response."""
        self._recorder.operations += 1
        self._history.invoke(self._process, f, key, value, time_ns=time.monotonic_ns())
        try:
            response = await self._call(method, request)
        except (TimeoutError, RpcError) as error:
            is_read = isinstance(request, m.RangeRequest)
            self._recorder.unknown += not is_read
            record = self._history.fail if is_read else self._history.info
            record(self._process, time_ns=time.monotonic_ns(), error=f"{type(error).__name__}: {error}")
            raise
        self._owner.answered += 1
        return response

    def _ok(self, response: m.Response, result: bytes | TxnOutcome | None = None) -> None:
        self._history.ok(self._process, result, time_ns=time.monotonic_ns(), revision=revision_of(response))

    async def _call[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request
    ) -> Response:
        async with asyncio.timeout(self._timeout_s):
            return await call(self._channel, method, request)


def _txn_request(txn: Txn) -> m.TxnRequest:
    """Translate a transaction of gets and puts. A key is absent if its version is 0."""
    compares = [
        m.Compare(key=key) if value is None else m.Compare(target=m.CompareTarget.VALUE, key=key, value=value)
        for key, value in txn.compares
    ]
    steps = [
        m.RequestOp(m.RangeRequest(key)) if value is None else m.RequestOp(request_put=m.PutRequest(key, value))
        for _, key, value in txn.then
    ]
    return m.TxnRequest(compares, steps)


# A watch through etcd's API. It has to deliver exactly what our own watches deliver (P29).


class EtcdWatch:
    """The watch of one prefix. It resumes as etcd's Go client does: after the last event or progress notification."""

    def __init__(self, prefix: bytes, seed: int) -> None:
        self._prefix = prefix
        self._random = Random(f"{seed} watch {prefix!r}")
        self._told: dict[bytes, list[WatchEvent]] = {}
        self._reached = 0
        self._compacted: dict[range, int] = {}  # skipped revisions -> the revision of the store at that time
        self._errors: list[str] = []

    async def run(self, ports: Callable[[], Sequence[int]]) -> None:
        """Watch until cancelled."""
        while True:
            try:
                async with await connect(LOOPBACK, self._random.choice(ports())) as channel:
                    await self._watch(channel)
            except (OSError, RpcError) as error:
                if is_surprising(error):
                    self._errors.append(f"a watch through etcd's API received: {error}")
            await asyncio.sleep(_PAUSE_S)

    async def _watch(self, channel: Channel) -> None:
        with stream(channel, methods.WATCH) as watch:
            watch.send(m.WatchRequest(m.WatchCreateRequest(*interval(self._prefix, None, None), self._reached + 1)))
            while self._random.random() > MOVE_CHANCE:
                async with asyncio.timeout(SILENCE_S):
                    response = await watch.receive()
                    if response.compact_revision:  # Such a response does not say how far the store has come.
                        response.header = (await call(channel, methods.RANGE, m.RangeRequest(b"ready"))).header
                self.take(response)
                if response.canceled:
                    return
                if response.created or self._random.random() < PROGRESS_CHANCE:
                    watch.send(m.WatchRequest(progress_request=m.Empty()))

    def take(self, response: m.WatchResponse) -> None:
        """Record a response. Raises: RpcError."""
        if response.compact_revision > self._reached + 1:  # a node that began with a snapshot has no older history
            self._compacted[range(self._reached + 1, response.compact_revision)] = revision_of(response)
            self._reached = response.compact_revision - 1
        elif response.canceled:
            raise RpcError(Code.INTERNAL, f"{response}, after revision {self._reached}")
        elif not (response.events or response.created):
            self._reached = revision_of(response)
        for event in response.events:
            kv = event.kv or m.KeyValue()
            self._told.setdefault(kv.key, []).append(WatchEvent(kv.mod_revision, None if event.type else kv.value))
            self._reached = kv.mod_revision

    async def compare(self, ours: Mapping[bytes, Sequence[WatchEvent]], churn: WriteVolume) -> list[str]:
        """Wait until the watch has come as far as our own watches. Return the differences, in words."""
        expected = {key: list(news) for key, news in ours.items() if news and key.startswith(self._prefix)}
        goal = max((news[-1].revision for news in expected.values()), default=0)

        async def has_arrived() -> bool | None:
            return self._reached >= goal or None

        await poll(has_arrived, deadline(SETTLE_TIMEOUT_S))
        for gap, last in self._compacted.items():
            if churn.writes and not churn.exceeds_history(gap.start, last):
                self._errors.append(f"etcd's API compacted a watch only {last - gap.start + 1} revisions behind")
        return [*self._errors, *self._differences(expected)]

    def _differences(self, expected: Mapping[bytes, Sequence[WatchEvent]]) -> Iterator[str]:
        for key, news in expected.items():
            due = [one for one in news if not any(one.revision in gap for gap in self._compacted)]
            told = [one for one in self._told.get(key, ()) if one.revision <= news[-1].revision]
            for right, found in zip_longest(due, told):
                if found != right:
                    yield f"{key.decode()}: etcd's API delivered {found}, where our own watch delivered {right}"
                    break

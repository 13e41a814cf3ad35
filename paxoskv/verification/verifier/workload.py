"""The workload of the clients: a few hot keys, unique values, counters and accounts.

Each client has its own connection, and runs one operation at a time through the public client. A key is replaced by a
fresh one after a few hundred operations, so that histories stay short enough to be decided.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import count, islice
from random import Random

from paxoskv import BadRequest, Client, GetResult, OutcomeUnknown, Overloaded, PaxoskvError, Unavailable, connect, ops
from paxoskv.verification.checker import HistoryWriter, Step, Txn, TxnOutcome

KEYS_HOT = 6
COUNTERS_HOT = 2
OPERATIONS_PER_KEY = 300
"""Counted over all clients. Operations in flight add a few more."""

OPERATIONS_PER_CONNECTION = 400
"""After this many, a client is replaced by a new one with its own session."""

OPERATION_TIMEOUTS_S = (3.0, 1.0, 3.0, 0.3)
"""Assigned to the clients in turn. Short timeouts produce operations of unknown outcome."""

CONNECT_TIMEOUT_S = 30.0
PAUSE_AFTER_ERROR_S = 0.02

_MIX = {"put": 27, "get": 35, "cas": 15, "delete": 3, "count": 8, "incr": 5, "append": 3, "transfer": 3, "look": 1}
"""The kinds of operations and their weights. `count` reads a counter and adds one with a cas. `incr` and `append` are
single commands. `transfer` moves an amount between two accounts of a bank, whose sum is always zero. `look` reads all
accounts of a bank."""

BANK_ACCOUNTS = 3
OPERATIONS_PER_BANK = 40
OPERATIONS_PER_TEXT = 60
"""Texts and banks are replaced sooner, because a text only grows and all accounts of a bank are checked together."""

COUNTER_PREFIX = b"counter-"


CAUSED_BY_FAULTS = (Unavailable, Overloaded, OutcomeUnknown)
_SURELY_NOT_APPLIED = (Unavailable, Overloaded, BadRequest)


def counter_number(value: bytes | None) -> int:
    """Return the number in a counter, or 0 if it is absent. Its values are `number/mark`, with a unique mark."""
    return 0 if value is None else int(value.partition(b"/")[0])


def accounts_of(bank: bytes) -> list[bytes]:
    """Return the accounts of a bank."""
    return [b"%s-%d" % (bank, number) for number in range(1, BANK_ACCOUNTS + 1)]


class Rotation:
    """The keys in use. Each is replaced by a new one after `operations` uses. all: every key ever used."""

    def __init__(self, prefix: bytes, hot: int, operations: int) -> None:
        self.all: list[bytes] = []
        self.prefix = prefix
        self._operations = operations
        self._hot = [self.fresh() for _ in range(hot)]
        self._left = [operations] * hot

    def take(self, random: Random) -> bytes:
        """Return a key for one more operation."""
        place = random.randrange(len(self._hot))
        if not self._left[place]:
            self._hot[place], self._left[place] = self.fresh(), self._operations
        self._left[place] -= 1
        return self._hot[place]

    def fresh(self) -> bytes:
        """Return an unused key."""
        key = b"%s%04d" % (self.prefix, len(self.all) + 1)
        self.all.append(key)
        return key


class Workload:
    """All clients.

    added, perhaps_added: key -> acknowledged additions, and additions of unknown outcome. unbalanced: a message for
    each read of a bank whose sum was not zero. unexplained: the errors that no fault explains.
    make_client: `connect`, unless a test substitutes a faulty client.
    """

    def __init__(self, history: HistoryWriter, seed: int, make_client: Callable[..., Client] = connect) -> None:
        self.recorder = Recorder(history)
        self.keys = Rotation(b"key-", KEYS_HOT, OPERATIONS_PER_KEY)
        self.counters = Rotation(COUNTER_PREFIX, COUNTERS_HOT, OPERATIONS_PER_KEY // 3)
        self.tallies = Rotation(b"tally-", 1, OPERATIONS_PER_KEY // 3)
        self.texts = Rotation(b"text-", 1, OPERATIONS_PER_TEXT)
        self.banks = Rotation(b"bank-", 1, OPERATIONS_PER_BANK)
        self.unbalanced: list[str] = []
        self.unexplained: list[PaxoskvError] = []
        self.added: dict[bytes, int] = {}
        self.perhaps_added: dict[bytes, int] = {}
        self._seed = seed
        self._make_client = make_client

    @property
    def every_key(self) -> list[bytes]:
        """All keys that were ever used."""
        single = (self.keys, self.counters, self.tallies, self.texts)
        accounts = [account for bank in self.banks.all for account in accounts_of(bank)]
        return [key for rotation in single for key in rotation.all] + accounts

    async def run_client(self, number: int, endpoints: Callable[[], Sequence[str]], stop: asyncio.Event) -> None:
        """Run operations until `stop`. Each new connection goes to the endpoints that are current then."""
        random = Random(f"{self._seed} client {number}")
        marks = (b"%d.%d" % (number, step) for step in count(1))
        timeout_s = OPERATION_TIMEOUTS_S[number % len(OPERATION_TIMEOUTS_S)]
        while not stop.is_set():
            try:
                async with self._make_client(endpoints(), timeout_s=timeout_s) as kv:
                    await self._work(kv, marks, random, stop)
            except Unavailable:  # no node could be reached in time, so no operation was started
                await asyncio.sleep(PAUSE_AFTER_ERROR_S)

    async def _work(self, kv: Client, marks: Iterator[bytes], random: Random, stop: asyncio.Event) -> None:
        kinds, weights = list(_MIX), list(_MIX.values())
        process = self.recorder.history.new_process()
        for mark in islice(marks, OPERATIONS_PER_CONNECTION):
            if stop.is_set():
                return
            try:
                await self._do(random.choices(kinds, weights)[0], process, kv, mark, random)
            except PaxoskvError as error:
                if not isinstance(error, CAUSED_BY_FAULTS):
                    self.unexplained.append(error)
                if leaves_open(error):
                    process = self.recorder.history.new_process()
                await asyncio.sleep(PAUSE_AFTER_ERROR_S)

    async def _do(self, kind: str, process: int, kv: Client, mark: bytes, random: Random) -> None:
        recorder = self.recorder
        match kind:
            case "get":
                await recorder.get(process, kv, self.keys.take(random))
            case "put":
                await recorder.put(process, kv, self.keys.take(random), mark)
            case "delete":
                await recorder.delete(process, kv, self.keys.take(random))
            case "cas":
                key = self.keys.take(random)
                await recorder.cas(process, kv, key, recorder.known.get(key), mark)
            case "count":
                await self._count(process, kv, self.counters.take(random), mark)
            case "incr":
                await recorder.incr(process, kv, self.tallies.take(random), random.choice((1, 1, 3, -2)))
            case "append":
                await recorder.append(process, kv, self.texts.take(random), b"%s," % mark)
            case "transfer":
                giver, taker = random.sample(accounts_of(self.banks.take(random)), 2)
                await recorder.transfer(process, kv, giver, taker, random.randrange(1, 100))
            case "look":
                bank = self.banks.take(random)
                if total := await recorder.look(process, kv, accounts_of(bank)):
                    self.unbalanced.append(f"the accounts of {bank.decode()} held {total} together")

    async def _count(self, process: int, kv: Client, key: bytes, mark: bytes) -> None:
        """Add one to a counter, unless another client changes it first."""
        before = (await self.recorder.get(process, kv, key)).value
        after = b"%d/%s" % (counter_number(before) + 1, mark)
        try:
            if await self.recorder.cas(process, kv, key, before, after):
                self.added[key] = self.added.get(key, 0) + 1
        except PaxoskvError as error:
            self.perhaps_added[key] = self.perhaps_added.get(key, 0) + leaves_open(error)
            raise


def leaves_open(error: PaxoskvError) -> bool:
    """Whether a write that ended with `error` may have been applied, or may still be."""
    return not isinstance(error, _SURELY_NOT_APPLIED)


class Recorder:
    """Runs single operations and records them in the history.

    known: the last value of each key that any client saw. operations: how many were started. unknown: how many of them
    have an unknown outcome. Every method re-raises a PaxoskvError after recording it.
    """

    def __init__(self, history: HistoryWriter) -> None:
        self.history = history
        self.known: dict[bytes, bytes | None] = {}
        self.operations = 0
        self.unknown = 0

    async def get(self, process: int, kv: Client, key: bytes) -> GetResult:
        """Read a key."""
        self.operations += 1
        self.history.invoke(process, "get", key, time_ns=time.monotonic_ns())
        try:
            result = await kv.get(key)
        except PaxoskvError as error:  # a read without an answer certainly had no effect
            self.history.fail(process, time_ns=time.monotonic_ns(), error=_name(error))
            raise
        self.history.ok(process, result.value, time_ns=time.monotonic_ns(), revision=result.revision, slot=result.slot)
        self.known[key] = result.value
        return result

    async def put(self, process: int, kv: Client, key: bytes, value: bytes) -> None:
        """Write a value."""
        self.history.invoke(process, "put", key, value, time_ns=time.monotonic_ns())
        result = await self._settled(process, kv.put(key, value))
        self.history.ok(process, time_ns=time.monotonic_ns(), revision=result.revision, slot=result.slot)
        self.known[key] = value

    async def delete(self, process: int, kv: Client, key: bytes) -> None:
        """Remove a key."""
        self.history.invoke(process, "delete", key, time_ns=time.monotonic_ns())
        result = await self._settled(process, kv.delete(key))
        self.history.ok(process, time_ns=time.monotonic_ns(), revision=result.revision, slot=result.slot)
        self.known[key] = None

    async def cas(self, process: int, kv: Client, key: bytes, expected: bytes | None, value: bytes) -> bool:
        """Write a value if the key holds `expected`, None for absent; return whether it did."""
        self.history.invoke(process, "cas", key, (expected, value), time_ns=time.monotonic_ns())
        attempt = kv.cas(key, value, absent=True) if expected is None else kv.cas(key, value, expect=expected)
        result = await self._settled(process, attempt)
        done_ns = time.monotonic_ns()
        if result.succeeded:
            self.history.ok(process, time_ns=done_ns, revision=result.revision, slot=result.slot)
            self.known[key] = value
        else:
            self.history.fail(process, time_ns=done_ns, revision=result.revision, slot=result.slot)
            self.known[key] = None if result.current is None else result.current.value
        return result.succeeded

    async def incr(self, process: int, kv: Client, key: bytes, delta: int) -> None:
        """Add to the number that a key holds."""
        self.history.invoke(process, "incr", key, b"%d" % delta, time_ns=time.monotonic_ns())
        result = await self._settled(process, kv.incr(key, delta))
        number, done_ns = b"%d" % result.value, time.monotonic_ns()
        self.history.ok(process, number, time_ns=done_ns, revision=result.revision, slot=result.slot)

    async def append(self, process: int, kv: Client, key: bytes, text: bytes) -> None:
        """Add to the end of the text that a key holds."""
        self.history.invoke(process, "append", key, text, time_ns=time.monotonic_ns())
        result = await self._settled(process, kv.append(key, text))
        self.history.ok(process, time_ns=time.monotonic_ns(), revision=result.revision, slot=result.slot)

    async def transfer(self, process: int, kv: Client, giver: bytes, taker: bytes, amount: int) -> None:
        """Move an amount from one account to another, in one transaction."""
        give, take = ops.incr(giver, -amount), ops.incr(taker, amount)
        asked = Txn((), (Step("incr", giver, b"%d" % -amount), Step("incr", taker, b"%d" % amount)))
        self.history.invoke(process, "txn", b"", asked, time_ns=time.monotonic_ns())
        result = await self._settled(process, kv.txn(then=[give, take]))
        told = TxnOutcome(result.succeeded, (b"%d" % result.of(give), b"%d" % result.of(take)))
        self.history.ok(process, told, time_ns=time.monotonic_ns(), revision=result.revision, slot=result.slot)

    async def look(self, process: int, kv: Client, accounts: list[bytes]) -> int:
        """Read accounts in one transaction, and return their sum."""
        reads = [ops.get(account) for account in accounts]
        asked = Txn((), tuple(Step("get", account) for account in accounts))
        self.history.invoke(process, "txn", b"", asked, time_ns=time.monotonic_ns())
        result = await self._settled(process, kv.txn(then=reads))
        values = [None if entry is None else entry.value for entry in map(result.of, reads)]
        told = TxnOutcome(result.succeeded, tuple(values))
        self.history.ok(process, told, time_ns=time.monotonic_ns(), revision=result.revision, slot=result.slot)
        return sum(int(value or 0) for value in values)

    async def _settled[Result](self, process: int, write: Awaitable[Result]) -> Result:
        """Return the result of a write, or record why there is none."""
        self.operations += 1
        try:
            return await write
        except PaxoskvError as error:
            self.unknown += leaves_open(error)
            record = self.history.info if leaves_open(error) else self.history.fail
            record(process, time_ns=time.monotonic_ns(), error=_name(error))
            raise


def _name(error: PaxoskvError) -> str:
    return f"{type(error).__name__}: {error}"

"""A watch through etcd's API. It has to deliver exactly what our own watches deliver (P29)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import zip_longest
from random import Random

from paxoskv.client.arguments import interval
from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.client import stream
from paxoskv.grpc.client import Channel, connect
from paxoskv.grpc.status import Code, RpcError
from paxoskv.launcher.nodes import deadline, poll
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.proof.verifier.etcd_workload import is_surprising, revision_of
from paxoskv.proof.verifier.watch_recorder import SETTLE_TIMEOUT_S, WatchEvent

SILENCE_S = 2.0
MOVE_CHANCE = 0.01
PROGRESS_CHANCE = 0.1
"""The probabilities, after each response, of moving to another node and of requesting a progress notification."""
_PAUSE_S = 0.05


class EtcdWatch:
    """The watch of one prefix. It resumes as etcd's Go client does: after the last event or progress notification."""

    def __init__(self, prefix: bytes, seed: int) -> None:
        self._prefix = prefix
        self._random = Random(f"{seed} watch {prefix!r}")
        self._told: dict[bytes, list[WatchEvent]] = {}
        self._reached = 0
        self._compacted: list[range] = []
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
                self.take(response)
                if response.canceled:
                    return
                if response.created or self._random.random() < PROGRESS_CHANCE:
                    watch.send(m.WatchRequest(progress_request=m.Empty()))

    def take(self, response: m.WatchResponse) -> None:
        """Record a response. Raises: RpcError."""
        if response.compact_revision > self._reached + 1:  # a node that began with a snapshot has no older history
            self._compacted.append(range(self._reached + 1, response.compact_revision))
            self._reached = response.compact_revision - 1
        elif response.canceled:
            raise RpcError(Code.INTERNAL, f"{response}, after revision {self._reached}")
        elif not (response.events or response.created):
            self._reached = revision_of(response)
        for event in response.events:
            kv = event.kv or m.KeyValue()
            self._told.setdefault(kv.key, []).append(WatchEvent(kv.mod_revision, None if event.type else kv.value))
            self._reached = kv.mod_revision

    async def compare(self, ours: Mapping[bytes, Sequence[WatchEvent]]) -> list[str]:
        """Wait until the watch has come as far as our own watches. Return the differences, in words."""
        expected = {key: list(news) for key, news in ours.items() if news and key.startswith(self._prefix)}
        goal = max((news[-1].revision for news in expected.values()), default=0)

        async def has_arrived() -> bool | None:
            return self._reached >= goal or None

        await poll(has_arrived, deadline(SETTLE_TIMEOUT_S))
        return [*self._errors, *self._differences(expected)]

    def _differences(self, expected: Mapping[bytes, Sequence[WatchEvent]]) -> Iterator[str]:
        for key, news in expected.items():
            due = [one for one in news if not any(one.revision in gap for gap in self._compacted)]
            told = [one for one in self._told.get(key, ()) if one.revision <= news[-1].revision]
            for right, found in zip_longest(due, told):
                if found != right:
                    yield f"{key.decode()}: etcd's API delivered {found}, where our own watch delivered {right}"
                    break

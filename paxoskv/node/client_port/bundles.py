"""Serving the requests of a bundle together, when they are all of one common kind.

The client gets the answers that it would get one by one. Whatever is unusual is left to the code for single requests.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

from msgspec import Struct

from paxoskv.kv.machine import Machine
from paxoskv.kv.records import unpack
from paxoskv.net import protocol
from paxoskv.net.stream import BUNDLED_BYTES
from paxoskv.node.answers import Sink, Waiter
from paxoskv.node.keys.reads import Reads


class BundleSink(Sink, Protocol):
    """A client connection that takes bundles."""

    user: str | None

    def answer_all(self, kind: int, answers: list[tuple[Any, ...]]) -> None:
        """Send up to BUNDLE_MAX short answers, all of them OK, to requests of one kind."""

    def waiter(self, kind: int, number: int) -> Waiter:
        """Return the waiter for a request of a bundle that has to be answered separately."""


class _Bundle(Struct, eq=False):
    """A sink that stands between the requests of a bundle and their connection."""

    connection: BundleSink

    @property
    def is_writable(self) -> bool:
        return self.connection.is_writable

    def hold(self, work: Callable[[], object]) -> None:
        self.connection.hold(work)

    def flush(self) -> None:
        self.connection.flush()


class Puts(_Bundle):
    """Collects the replies to puts, so that they are encoded in one call. last: the number of the last request.

    The puts may end up in different slots. `Proposals` flushes a sink after each slot, so no reply waits for the next.
    """

    last: int
    answers: list[tuple[Any, ...]]

    def answer(self, *answer: Any) -> None:
        """Take the number of a request, a status, and the other fields."""
        if answer[1] != protocol.OK:
            self.connection.answer(*answer)
            return
        self.answers.append(answer)
        if answer[0] == self.last:  # before any flush, so that all bundles of the connection share one write
            self._pass_on()

    def flush(self) -> None:
        if self.answers:
            self._pass_on()
        self.connection.flush()

    def _pass_on(self) -> None:
        answers, self.answers = self.answers, []
        self.connection.answer_all(protocol.WRITE, answers)


class Gets(_Bundle):
    """Linearizable gets that wait for their confirmation as one read. It is the sink of that read."""

    reads: Reads
    machine: Machine
    user: str | None
    numbers: Sequence[int]
    keys: Sequence[bytes]

    def submit(self) -> None:
        """Answer the gets as soon as the state is known to be fresh."""
        self.reads.read(protocol.LINEARIZABLE, 0, self._serve, Waiter(self, 0))

    def _serve(self, _: Waiter) -> None:
        found = list(map(self.machine.store.packed, self.keys))
        if self.machine.rights.is_enforced or sum(map(len, filter(None, found))) > BUNDLED_BYTES * len(found):
            self._serve_each()
            return
        ok, ballot, revision, slot = self.reads.header()
        ballot = tuple(ballot)  # encodes faster than a named tuple
        answers = [
            (number, ok, ballot, revision, slot, packed and unpack(packed))
            for number, packed in zip(self.numbers, found, strict=True)
        ]
        self.connection.answer_all(protocol.GET, answers)

    def _serve_each(self) -> None:
        """Check the rights for each key, and make each answer only when the client has room for it (H5)."""
        for number, key in zip(self.numbers, self.keys, strict=True):
            serve = partial(self.reads.serve_get, key, protocol.LINEARIZABLE, self.user)
            self.connection.waiter(protocol.GET, number).serve(serve)

    def answer(self, number: int, *fields: Any) -> None:
        """Fail every get, because their shared read has failed."""
        for each in self.numbers:
            self.connection.waiter(protocol.GET, each).fail(*fields)

"""Serving the requests of a bundle together, when they are all of one common kind.

The client gets the answers that it would get one by one. Whatever is unusual is left to the code for single requests.
Answers are plain tuples, because they encode faster than named ones.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import repeat
from typing import Any, Protocol

from msgspec import Struct

from paxoskv.kv.key_records import unpack
from paxoskv.net import protocol
from paxoskv.net.fast_decoding import Messages
from paxoskv.net.stream import BUNDLED_BYTES, Act
from paxoskv.node.api import NodeApi
from paxoskv.node.client_port.reads import Connection, ReadRequests
from paxoskv.node.request_types import Callback, Caller, Waiter


class BundleConnection(Connection, Protocol):
    """A client connection that takes bundles."""

    def answer_all(self, kind: int, answers: Sequence[Sequence[object]]) -> None:
        """Send up to BUNDLE_MAX short answers, all of them OK, to requests of one kind."""

    def waiter(self, kind: int, number: int) -> Waiter:
        """Return the waiter for a request of a bundle that has to be answered separately."""


class Bundles:
    """Returns the action for a bundle of one shape, or None if each of its requests has to be handled separately."""

    def __init__(self, api: NodeApi, reads: ReadRequests) -> None:
        self._api = api
        self._reads = reads

    def parse_writes(self, writes: Messages, connection: BundleConnection) -> Act | None:
        """Return the action that proposes a bundle of plain puts together, or None if it holds anything else.

        Their answers are collected in one `Puts`, so that they are also encoded together.
        """
        _, numbers, commands = zip(*writes, strict=True)
        waiters = map(Waiter, repeat(Puts(connection, numbers[-1], [])), numbers)
        return self._api.prepare_puts(connection.caller, commands, waiters)

    def parse_gets(self, gets: Messages, connection: BundleConnection) -> Act | None:
        """Return the action that lets a bundle of linearizable gets wait for the leader's confirmation as one read.

        Return None if any get has another mode or an invalid key.
        """
        _, numbers, modes, keys = zip(*gets, strict=True)
        if modes.count(protocol.LINEARIZABLE) < len(gets):
            return None
        if not all(keys) or max(map(len, keys)) > self._api.config.key_bytes_max:
            return None
        serve = partial(self._serve_gets, connection, connection.caller, numbers, keys)
        waiter = Waiter(Callback(partial(_fail_gets, connection, numbers), connection))
        return partial(self._api.read, protocol.LINEARIZABLE, 0, serve, waiter)

    def _serve_gets(
        self, connection: BundleConnection, caller: Caller, numbers: Sequence[int], keys: Sequence[bytes], _: Waiter
    ) -> None:
        """Answer a bundle of gets whose read is confirmed: in one frame, unless a key is denied or values are large."""
        found = self._api.reader.get_packed(caller, keys)
        if found is None or sum(map(len, filter(None, found))) > BUNDLED_BYTES * len(found):
            # One by one, each key gets its own check of permissions, and each answer waits until there is room (H5).
            for number, key in zip(numbers, keys, strict=True):
                serve = partial(self._reads.serve_get, key, protocol.LINEARIZABLE, caller)
                connection.waiter(protocol.GET, number).serve(serve)
            return
        ok, named_ballot, revision, slot = self._reads.header()
        ballot = tuple(named_ballot)
        answers = [
            (number, ok, ballot, revision, slot, packed and unpack(packed))
            for number, packed in zip(numbers, found, strict=True)
        ]
        connection.answer_all(protocol.GET, answers)


def _fail_gets(connection: BundleConnection, numbers: Sequence[int], _: int, *refusal: Any) -> None:
    """Send the refusal of a bundle's shared read to each of its gets."""
    for number in numbers:
        connection.waiter(protocol.GET, number).fail(*refusal)


class Puts(Struct, eq=False):
    """The sink that collects the replies to puts, so that they are encoded in one call.

    The puts may end up in different slots. `Proposals` flushes a sink after each slot, so no reply waits for the next.
    """

    connection: BundleConnection
    last: int  # the number of the last request
    answers: list[Sequence[object]]
    is_writable: bool = True  # replies to puts are short

    @property
    def peername(self) -> str:
        return self.connection.peername

    def hold(self, work: Callable[[], object]) -> None:
        work()

    def answer(self, *answer: Any) -> None:
        """Collect the answer to one put, or pass it on at once if it is an error. answer: number, status, fields."""
        if answer[1] != protocol.OK:
            self.connection.answer(*answer)
            return
        self.answers.append(answer)
        # The bundle is complete. Passing it on now, and not in `flush`, lets all bundles that this slot answers reach
        # the connection before its first flush, so that they share one system call.
        if answer[0] == self.last:
            self._pass_on()

    def flush(self) -> None:
        if self.answers:
            self._pass_on()
        self.connection.flush()

    def _pass_on(self) -> None:
        answers, self.answers = self.answers, []
        self.connection.answer_all(protocol.WRITE, answers)

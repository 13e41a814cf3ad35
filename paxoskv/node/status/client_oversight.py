"""Lists and blocks the clients of all ports, for `paxoskv clients`.

Nothing is counted until an administrator asks. Without a census or a block, a request costs a test of an attribute.
Blocks are kept only in memory, so that they work without a quorum and add nothing to the log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from random import Random
from typing import Protocol

from paxoskv.net import protocol
from paxoskv.net.client_identity import ETCD_CLIENT, Program, host_of
from paxoskv.net.client_reports import Block, BlockRow, ClientReport
from paxoskv.node.request_types import Caller, Done, Refusal
from paxoskv.node.status.client_census import Census, OpenConnection

BLOCKS_MAX = 100


class Port(Protocol):
    """The client port, or etcd's API."""

    def open_connections(self) -> Iterable[OpenConnection]:
        """Return the connections of its clients."""

    def on_census(self) -> None:
        """`Oversight.census` has begun or ended."""

    def end_blocked(self, block: Block) -> int:
        """End the connections to which a new block applies, and return their number.

        Ending thousands would stall the loop (P42), so each waits for its turn among the scans.
        """


@dataclass
class _Term:
    end_s: float
    timer: asyncio.TimerHandle
    refusals: int = 0


def applies(block: Block, address: str, program: Program) -> bool:
    """Return whether a block keeps out a client."""
    return not program.is_diagnostic and block.program in ("", program.name) and block.host in ("", host_of(address))


class Oversight:
    """census: None unless somebody waits for a report. blocks: empty unless some client is blocked.

    watches: returns the number of watches of each connection or call.
    """

    def __init__(self, watches: Callable[[], Iterable[tuple[Caller, int]]]) -> None:
        self.ports: list[Port] = []
        self.census: Census | None = None
        self.blocks: dict[Block, _Term] = {}
        self._watches = watches
        self._began_s = self._end_s = 0.0
        self._askers: dict[str, asyncio.TimerHandle] = {}  # by their address

    def report(self, address: str, duration_s: float, done: Done[ClientReport]) -> None:
        """Count requests for a while, and pass the report to `done`.

        A caller who arrives during a census gets its counts from its beginning, and does not make it longer.
        """
        if self.is_asking(address):
            done(Refusal(protocol.BAD_REQUEST, "this connection is waiting for a list of clients already", 0))
            return
        loop = asyncio.get_running_loop()
        if self.census is None:
            self._began_s, self._end_s = loop.time(), loop.time() + duration_s
            self._set_census(Census(Random()))
        self._askers[address] = loop.call_at(min(self._end_s, loop.time() + duration_s), self._answer, address, done)

    def is_asking(self, address: str) -> bool:
        """Return whether a connection waits for a report."""
        return address in self._askers

    def forget(self, address: str) -> None:
        """Stop counting for a caller who has its report or has left."""
        if timer := self._askers.pop(address, None):
            timer.cancel()
            if not self._askers:
                self._set_census(None)

    def _set_census(self, census: Census | None) -> None:
        self.census = census
        for port in self.ports:
            port.on_census()

    def _answer(self, address: str, done: Done[ClientReport]) -> None:
        assert self.census is not None, "a census lasts as long as somebody waits for it"
        now_s = asyncio.get_running_loop().time()
        connections = [one for port in self.ports for one in port.open_connections() if one.caller.address != address]
        programs = {one.caller.address: one.program for one in connections}
        watches = ((caller, programs.get(caller.address, ETCD_CLIENT), count) for caller, count in self._watches())
        rows, is_complete = self.census.rows(connections, watches)
        blocks = tuple(
            BlockRow(block, max(0, round(1000 * (term.end_s - now_s))), term.refusals)
            for block, term in self.blocks.items()
        )
        self.forget(address)
        done(ClientReport(max(1, round(1000 * (now_s - self._began_s))), rows, is_complete, blocks))

    def block(self, block: Block, duration_s: float) -> int | Refusal:
        """Refuse clients for a while, counted from now. Return the number of connections that this ends."""
        if not self.lift(block) and len(self.blocks) >= BLOCKS_MAX:
            return Refusal(protocol.BAD_REQUEST, f"a node keeps at most {BLOCKS_MAX} blocks: lift another one", 0)
        loop = asyncio.get_running_loop()
        self.blocks[block] = _Term(loop.time() + duration_s, loop.call_later(duration_s, self.lift, block))
        return sum(port.end_blocked(block) for port in self.ports)

    def lift(self, block: Block) -> bool:
        """End a block, and return whether it existed."""
        if term := self.blocks.pop(block, None):
            term.timer.cancel()
        return term is not None

    def refuses(self, address: str, program: Program) -> bool:
        """Return whether a new connection or call is blocked, and count it if so."""
        host = host_of(address)
        for block in (Block(host, program.name), Block(host, ""), Block("", program.name)):
            if block in self.blocks and applies(block, address, program):
                self.blocks[block].refusals += 1
                return True
        return False

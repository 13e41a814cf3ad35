"""A user of a state machine."""

from __future__ import annotations

from typing import Any

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.permissions import (
    Action,
)
from paxoskv.kv.replies import Reply
from paxoskv.kv.state_machine import Machine

LIMITS = KvLimits()


class Client:
    """Sends commands of one user to a machine, each in a slot of its own."""

    def __init__(self, machine: Machine, user: str = "root") -> None:
        self.machine = machine
        self.user = user
        self.seq = 0
        self.session = self.send(commands.open_session())[3]

    def send(self, *encoded: bytes) -> Reply:
        """Return the reply to the last of some commands in a slot."""
        batch = [pack((commands.ON_BEHALF, 0, 0, 0, self.user, command)) for command in encoded]
        return self.machine.apply(self.machine.applied_slot + 1, commands.encode_batch(0, batch))[-1]

    def write(self, make: Any, *arguments: Any) -> bytes:
        """Return the next command of the session."""
        self.seq += 1
        command: bytes = make(self.session, self.seq, self.seq - 1, *arguments)
        return command

    def govern(self, *actions: Action) -> int:
        """Return the code of the reply to the last of some changes."""
        code: int = self.send(*[self.write(commands.govern, action) for action in actions])[0]
        return code

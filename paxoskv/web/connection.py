"""Who asks through the HTTP port, and that visitor's connection to the node."""

from __future__ import annotations

from typing import NamedTuple

from paxoskv.node.local_connection import LocalConnection
from paxoskv.node.service import Service


class Visitor(NamedTuple):
    """Who asks through the HTTP port.

    user, epoch: None and 0 if nobody has logged in; else who, and which of his passwords counted then.
    address: where the request comes from.
    """

    service: Service
    user: str | None
    epoch: int
    address: str

    @property
    def present_user(self) -> str | None:
        """The user; None if his password is another one by now, or he does not exist any more."""
        return self.user if self.service.rights.epoch_of(self.user) == self.epoch else None

    def connect(self) -> LocalConnection:
        """Return a connection of theirs."""
        return LocalConnection(self.service, self.user, self.address)

"""The user behind an HTTP request, and their connection to the node."""

from __future__ import annotations

from typing import NamedTuple

from paxoskv.node.client_port.local_connection import LocalConnection
from paxoskv.node.service import Service


class Visitor(NamedTuple):
    """The sender of an HTTP request.

    user, epoch: the logged-in user and the version of their password, or None and 0. address: the remote address.
    """

    service: Service
    user: str | None
    epoch: int
    address: str

    @property
    def present_user(self) -> str | None:
        """The user, or None if they have since been deleted or changed their password."""
        return self.user if self.service.rights.epoch_of(self.user) == self.epoch else None

    def connect(self) -> LocalConnection:
        """Return a connection to the node as this user."""
        return LocalConnection(self.service, self.user, self.address)

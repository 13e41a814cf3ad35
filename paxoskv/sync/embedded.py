"""The blocking form of `paxoskv.serve`."""

from __future__ import annotations

import os
from collections.abc import Iterable
from functools import partial
from ssl import SSLContext
from typing import TYPE_CHECKING

from paxoskv.client.arguments import TracerProvider
from paxoskv.client.client import REDIRECTIONS
from paxoskv.client.tracing.spans import Tracer
from paxoskv.sync.client import Client
from paxoskv.sync.loop_thread import Link, is_on_loop_thread

if TYPE_CHECKING:
    from paxoskv.embedded import client as aio


def serve(
    directory: str | os.PathLike[str],
    *,
    me: str | None = None,
    members: str | Iterable[str] | None = None,
    secret: str | Iterable[str] | None = None,
    initial_cluster_state: str = "new",
    require_node: bool = True,
    finish_upgrade: bool = False,
    timeout_s: float = 5.0,
    max_in_flight: int = 1024,
    ssl: SSLContext | None = None,
    user: str | None = None,
    password: str | None = None,
    tracer_provider: TracerProvider | None = None,
    client_name: str | None = None,
    **settings: object,
) -> EmbeddedClient:
    """Return a blocking client with a node of its own in `directory`. Call `open` when a worker starts.

    me: this replica's peer address, "host:port". members: those of all replicas. secret: gives them TLS.
    initial_cluster_state: with "existing", empty directories never found a cluster. require_node: with False, the
    client uses other replicas while its node cannot start. finish_upgrade: finish one when all members are upgraded.
    `timeout_s`, `max_in_flight`, `ssl`, `user`, `password`, `tracer_provider` and `client_name` are as in `connect`.
    settings: those of the node. See `paxoskv.serve` for details and errors.
    """
    from paxoskv.embedded import client as aio  # programs that only connect do not load the node's settings

    client = EmbeddedClient(
        aio.serve(
            directory,
            me=me,
            members=members,
            secret=secret,
            initial_cluster_state=initial_cluster_state,
            require_node=require_node,
            finish_upgrade=finish_upgrade,
            timeout_s=timeout_s,
            max_in_flight=max_in_flight,
            ssl=ssl,
            user=user,
            password=password,
            tracer_provider=None,  # the spans are made on the caller's thread
            client_name=client_name,
            **settings,
        )
    )
    if tracer_provider is not None:
        client._aio._tracer = Tracer(tracer_provider, is_on_loop_thread)
    return client


class EmbeddedClient(Client):
    """A `Client` that keeps a node running while it is open. `serve` creates it."""

    _aio: aio.EmbeddedClient

    def _connect(self, *, may_wait: bool) -> Link:
        if REDIRECTIONS:
            return super()._connect(may_wait=may_wait)
        self._aio._leave_to_parent()
        attachment = self._aio._attach()  # not on the loop's thread: see `NodeSupervisor`
        try:
            return self._link_by(partial(self._aio._enter, attachment))
        except BaseException:
            attachment.release()
            raise

    @property
    def endpoint(self) -> str:
        """The client address of this replica's node, for `connect` and `--endpoints`. Raises: RuntimeError."""
        if self._link is None:
            self._open_for_use()
        return self._aio.endpoint

    def ready(self) -> bool:
        """Return whether this replica votes and is current, so that a deploy may stop the next one.

        This returns within a second, and is False unless the client is open. The log says why it is False.
        """
        if self._blocks or self._outlasts_blocks or REDIRECTIONS:  # A forked child or a test has yet to connect.
            self._open_for_use()
        return self._is_ours() and self._running().call(self._aio.ready())

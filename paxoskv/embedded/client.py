"""`serve`: a client that brings its own node."""

from __future__ import annotations

import asyncio
import logging
import os
import weakref
from collections.abc import Iterable
from ssl import CERT_REQUIRED, SSLContext
from types import TracebackType
from typing import Self

from paxoskv.client.arguments import parse_endpoints
from paxoskv.client.client import Client, connect
from paxoskv.client.tls import tls_context
from paxoskv.embedded.attachment import Attachment
from paxoskv.embedded.control import DEFAULT_ADDRESS, STOP_S, Greeting, Options, to_options
from paxoskv.errors import BadRequest
from paxoskv.node.runtime.exits import NodeFailure
from paxoskv.node.settings import ConfigError

__all__ = ["ConfigError", "EmbeddedClient", "NodeFailure", "serve"]

log = logging.getLogger(__name__)


def serve(
    directory: str | os.PathLike[str],
    *,
    me: str | None = None,
    members: str | Iterable[str] | None = None,
    timeout_s: float = 5.0,
    max_in_flight: int = 1024,
    ssl: SSLContext | None = None,
    user: str | None = None,
    password: str | None = None,
    **settings: object,
) -> EmbeddedClient:
    """Return a client with a node of its own in `directory`, for use in `async with`. See `docs/embedding.md`.

    Entering starts the node in a separate process, unless another worker has done so. It does not wait for other
    replicas. The node stops when the last worker has left or died.

    me: the peer address of this replica, "host:port". members: those of all replicas, including `me`.
    timeout_s, max_in_flight, ssl, user, password: as in `connect`. By default the client uses the node's certificate.
    settings: those of the node, by their names in a configuration file.
    Raises: ConfigError, BadRequest, TypeError. Entering raises ConfigError or NodeFailure, with the node's message.
    """
    options = to_options(directory, me, members, settings)
    ssl = _node_context(options) if ssl is None else ssl
    # This checks the client's arguments. The real endpoint is known when the node has started.
    model = connect(
        DEFAULT_ADDRESS, timeout_s=timeout_s, max_in_flight=max_in_flight, ssl=ssl, user=user, password=password
    )
    return EmbeddedClient(options, model)


def _node_context(options: Options) -> SSLContext | None:
    """Return a context with the node's certificate, or None without TLS. Raises: ConfigError."""
    tls = options.provisional().tls
    if tls is None:
        return None
    has_own_ca = tls.clients_ca != tls.files
    if has_own_ca and tls.clients == CERT_REQUIRED:
        raise ConfigError(
            "with tls_client_ca, the client cannot use the node's certificate: pass ssl=paxoskv.tls_context(...)"
        )
    try:
        return tls_context(tls.files.ca) if has_own_ca else tls_context(*tls.files)
    except BadRequest as error:
        raise ConfigError(f"no TLS: {error}") from None


class EmbeddedClient(Client):
    """A `Client` that keeps a node running while it is open. `serve` creates it."""

    def __init__(self, options: Options, model: Client) -> None:
        super().__init__(DEFAULT_ADDRESS, model._timeout_s, model._max_in_flight, model._state.security, wait=False)
        self._options = options
        self._attachment: Attachment | None = None

    @property
    def endpoint(self) -> str:
        """The client address of this replica's node, for `connect` and `--endpoints`. Raises: RuntimeError."""
        if self._parts is None:
            raise RuntimeError("the node has no address until the client is open")
        return str(self._endpoints[0])

    async def __aenter__(self) -> Self:
        if self._attachment is not None:
            raise RuntimeError("a client can only be entered once: call serve again")
        self._attachment = attachment = Attachment(self._options)
        try:
            greeting = await asyncio.wrap_future(attachment.started)
            _compare(self._options, greeting)
            self._endpoints = parse_endpoints(greeting.advertise_client)
            await super().__aenter__()
        except BaseException:
            await _leave(attachment)
            raise
        weakref.finalize(self._state.life, attachment.release).atexit = False  # for a client that is never closed
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._parts is None or self._attachment is None:
            return
        self._state.now_s()  # refuses another event loop
        try:
            await super().__aexit__(kind, error, traceback)
        finally:
            await _leave(self._attachment)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of the node in {self._options.directory}>"


async def _leave(attachment: Attachment) -> None:
    """Release the node. If it stops, wait for that: the end of a container would kill it during its handover."""
    attachment.release()
    ended = asyncio.wrap_future(attachment.ended)
    try:
        await asyncio.wait([ended], timeout=STOP_S + 1)
    finally:
        if ended.cancel():
            log.warning("the node was told to stop, and has not answered yet")


def _compare(wanted: Options, greeting: Greeting) -> None:
    """Compare this worker's options with those of the running node. Raises: ConfigError if it is another replica."""
    running = greeting.options
    if wanted.me != running.me:
        raise ConfigError(
            f"the node in {wanted.directory} runs with me={running.me or None!r}, not {wanted.me or None!r}: give each"
            " replica its own directory, or stop all workers to change the address"
        )
    chosen = {"listen_client": greeting.listen_client, "advertise_client": greeting.advertise_client}
    ours, theirs = chosen | wanted.given, chosen | running.given
    if differing := sorted(key for key in ours.keys() | theirs.keys() if ours.get(key) != theirs.get(key)):
        log.warning(
            "the node in %s keeps the settings that it was started with: stop all workers to change %s",
            wanted.directory,
            ", ".join(differing),
        )

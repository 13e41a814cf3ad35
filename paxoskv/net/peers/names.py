"""Checks that a peer has the certificate of the node that it claims to be."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable

from paxoskv.internal.untrusted_input import prose
from paxoskv.net.peers.handshake import Refused
from paxoskv.net.tls.certificate_names import ANY, names_in, node_name


class PeerNames:
    """Verifies the identity of peers by their certificates.

    dialling: the context for outgoing connections. cluster: see `certificate_names.cluster_of`.
    on_known: called with each verified connection.
    """

    def __init__(
        self,
        dialling: ssl.SSLContext,
        cluster: str,
        on_known: Callable[[asyncio.BaseTransport], None] = lambda transport: None,
    ) -> None:
        self.dialling = dialling
        self._cluster = cluster
        self._on_known = on_known

    def check(self, transport: asyncio.BaseTransport, node: int) -> None:
        """Raises: Refused, if the other side of a connection does not have the certificate of `node`."""
        names, wanted = names_in(transport.get_extra_info("peercert") or {}), node_name(node, self._cluster)
        if wanted not in names and node_name(ANY, self._cluster) not in names:
            told = prose(", ".join(names)) or "no node"
            raise Refused(f"the certificate of node {node} has to name {wanted}, and this one names {told}")
        self._on_known(transport)

"""Node names in certificates: a node's certificate has a DNS name like `node-2.CLUSTER` among its alternative names.

CLUSTER is the same in all certificates of a cluster, and a node learns it from its own. A certificate without such a
name, such as a client's, is not accepted between nodes. One that names `node-any.CLUSTER` is valid for every node. It
is for clusters in which a lost node rejoins automatically, with a number that is not known in advance.
"""

from __future__ import annotations

import asyncio
import re
import ssl
from collections.abc import Callable, Mapping
from typing import Any

from paxoskv.internal.untrusted_input import prose
from paxoskv.net.peer_handshake import Refused
from paxoskv.net.tls import BadCertificates

ANY = "any"
UNKNOWN_NODE = 0
"""Stands for the number of a node that has not joined yet. The certificate of any node may turn out to fit."""
_NODE_NAME = re.compile(rf"node-([1-9][0-9]{{0,8}}|{ANY})\.(.+)")


def node_name(node: int | str, cluster: str) -> str:
    """Return the name that the certificate of a node has to carry."""
    return f"node-{node}.{cluster}"


def names_in(certificate: Mapping[str, Any]) -> list[str]:
    """Return the DNS names in what `getpeercert` returns."""
    return [value.lower() for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS"]


def names_a_node(certificate: Mapping[str, Any], cluster: str | None = None) -> bool:
    """Whether it is the certificate of any node, or of any of a cluster."""
    found = filter(None, map(_NODE_NAME.fullmatch, names_in(certificate)))
    return any(cluster in (None, match[2]) for match in found)


def client_name(certificate: Mapping[str, Any]) -> str | None:
    """Return the common name in a certificate, which names the client's user."""
    names = [value for part in certificate.get("subject", ()) for kind, value in part if kind == "commonName"]
    return names[0] if len(names) == 1 else None


def cluster_of(certificate: Mapping[str, Any], node: int) -> str:
    """Return the cluster in which a certificate names `node`. Raises: BadCertificates unless there is exactly one."""
    found = [match for match in map(_NODE_NAME.fullmatch, names_in(certificate)) if match]
    clusters = {match[2] for match in found if node == UNKNOWN_NODE or match[1] in (str(node), ANY)}
    if len(clusters) == 1:
        return clusters.pop()
    named = ", ".join(match[0] for match in found) or "no node"
    raise BadCertificates(f"it has to name node-{node or 'N'}.CLUSTER once, and names {named}")


class PeerNames:
    """Verifies the identity of peers by their certificates.

    dialling: the context for outgoing connections. cluster: see `cluster_of`.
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

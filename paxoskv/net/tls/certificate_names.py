"""Node names in certificates: a node's certificate has a DNS name like `node-2.CLUSTER` among its alternative names.

CLUSTER is the same in all certificates of a cluster, and a node learns it from its own. A certificate without such a
name, such as a client's, is not accepted between nodes. One that names `node-any.CLUSTER` is valid for every node. It
is for clusters in which a lost node rejoins automatically, with a number that is not known in advance.

A host name such as `node-2.example.com` has the same form. `cluster_of` says how a node tells the two apart.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from paxoskv.internal.command_lines import command_line
from paxoskv.net.tls.contexts import BadCertificates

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


def common_names(certificate: Mapping[str, Any]) -> list[str]:
    """Return the common names in a certificate. That of a client has one, which names its user."""
    return _in_subject(certificate, "commonName")


def client_name(certificate: Mapping[str, Any]) -> str | None:
    """Return the common name in a certificate, which names the client's user."""
    names = common_names(certificate)
    return names[0] if len(names) == 1 else None


def _in_subject(certificate: Mapping[str, Any], wanted: str) -> list[str]:
    return [value for part in certificate.get("subject", ()) for kind, value in part if kind == wanted]


def clusters_in(names: Iterable[str], node: int) -> set[str]:
    """Return the clusters in which some DNS names could stand for `node`."""
    found = filter(None, (_NODE_NAME.fullmatch(name.lower()) for name in names))
    return {match[2] for match in found if node == UNKNOWN_NODE or match[1] in (str(node), ANY)}


def names_another_node(host: str, node: int | str, cluster: str) -> bool:
    """Whether a certificate of `node` that lists `host` would also be accepted for another node of its cluster."""
    match = _NODE_NAME.fullmatch(host.lower())
    return match is not None and match[2] == cluster.lower() and node != ANY and match[1] != str(node)


def cluster_of(certificate: Mapping[str, Any], node: int) -> str:
    """Return the cluster in which a certificate names `node`. Raises: BadCertificates unless that is unambiguous.

    Among several names, `node-N.ORG` counts if ORG is the subject's organization and that name is its common name, as
    in the certificates that paxoskv issues. The common name alone must not decide. A company's CA puts the host there,
    and every machine of that company with a name like `node-2.example.com` would become a peer.
    """
    names = names_in(certificate)
    clusters = clusters_in(names, node)
    if len(clusters) == 1:
        return clusters.pop()
    common = (client_name(certificate) or "").lower()
    organizations = [name.lower() for name in _in_subject(certificate, "organizationName")]
    if common in names and len(organizations) == 1 and organizations[0] in clusters_in([common], node):
        return organizations[0]
    wanted, named = f"node-{node or 'N'}.CLUSTER", ", ".join(filter(_NODE_NAME.fullmatch, names)) or "no node"
    remedy = f"Issue one with that DNS name, for example with `{command_line('paxoskv certs node', node or ANY)}`"
    if clusters:
        remedy = f"To choose among them, issue one with the common name {wanted} and the organization CLUSTER"
    raise BadCertificates(f"it has to name {wanted} once, and names {named}. {remedy}")

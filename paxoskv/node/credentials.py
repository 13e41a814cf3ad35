"""The certificates of a node: read at the start, and again whenever their files change."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from paxoskv.net.certified import Certified
from paxoskv.net.dialling import ANSWER_S_MAX
from paxoskv.net.handshakes import TlsServer
from paxoskv.net.node_names import PeerNames, cluster_of, names_a_node
from paxoskv.net.tls import (
    HANDSHAKE_TIMEOUT_S,
    BadCertificates,
    Files,
    LiveClient,
    LiveServer,
    certificate_of,
    certificates_in,
    client_side,
    open_second_door,
    server_side,
)
from paxoskv.node.host import SPARE, SPARE_OF_PEERS, has_files_left

log = logging.getLogger(__name__)

LOOK_S = 1.0
"""How often the files are looked at. They are read when two looks have found them the same, so not half written."""
SOON_S = 14 * 86_400
"""A certificate that ends so soon is worth a warning, once a day."""
AUTHORITY_SOON_S = 60 * 86_400
"""The same for an authority: to exchange it takes longer, since everybody needs new certificates."""
_REMIND_S = 86_400

MEMBERS_HOST = "members.paxoskv.internal"
"""What a node asks for at the port for clients of another one, where the authorities of clients are others: there it
gets in with its own certificate, to ask how the other one is."""


@dataclass(frozen=True, slots=True)
class Terms:
    """What a node is told about TLS. clients_ca: the authorities of clients. clients: whether they need certificates.

    host: as which clients address this node.
    """

    node: int
    files: Files
    clients_ca: Files
    clients: ssl.VerifyMode
    host: str


@dataclass(frozen=True, slots=True)
class _Loaded:
    """The contexts that new connections use. cluster: whose node the certificate names.

    expires_s: when the certificate ends, in Unix time. authorities: see `authorities_in`.
    believed: all that is in the files for peers and for clients; the certificate of a single client counts there, too.
    """

    for_peers: ssl.SSLContext
    for_clients: ssl.SSLContext
    for_probes: ssl.SSLContext
    dialling: ssl.SSLContext
    cluster: str
    expires_s: float
    authorities: Mapping[bytes, float]
    believed: tuple[frozenset[bytes], ...]

    @property
    def contexts(self) -> tuple[ssl.SSLContext, ...]:
        """All of them."""
        return self.for_peers, self.for_clients, self.for_probes, self.dialling


class Credentials:
    """What the ports of a node serve with, and what it dials its peers with. Raises: BadCertificates.

    peers: how it knows them. asking: what it dials the ports for clients with.
    """

    def __init__(self, terms: Terms) -> None:
        self._terms = terms
        self._stamp = self._stamps()
        self._loaded = _load(terms)
        self._reminded_s = 0.0
        self._certified = Certified(self._loaded.contexts)
        self.peers = PeerNames(
            LiveClient(lambda: self._loaded.dialling),
            self._loaded.cluster,
            partial(self._certified.add, has_end=False),  # a renewal that was forgotten must not end the whole cluster
        )
        self.asking = self.peers.dialling
        if terms.clients_ca != terms.files:
            self.asking = LiveClient(lambda: self._loaded.dialling, MEMBERS_HOST)
        self._remind()

    @property
    def days_left(self) -> int:
        """For how long the certificate is valid."""
        return _days_until(self._loaded.expires_s)

    @property
    def authorities(self) -> Mapping[bytes, float]:
        """Who is believed here, and until when, in Unix time."""
        return self._loaded.authorities

    @property
    def authority_days_left(self) -> int:
        """For how long all authorities are valid that are believed here."""
        return _days_until(self.ends["authority"])

    @property
    def ends(self) -> Mapping[str, float]:
        """When the node's certificate ends, and the first of the authorities that are still valid, in Unix time."""
        ends_s, now_s = self.authorities.values(), time.time()
        valid = [end_s for end_s in ends_s if end_s > now_s]
        return {"node": self._loaded.expires_s, "authority": min(valid or ends_s, default=self._loaded.expires_s)}

    def serve(
        self,
        whom: str,
        plain_answer: bytes,
        sock: socket.socket,
        make: Callable[[], asyncio.BaseProtocol],
        backlog: int,
    ) -> TlsServer:
        """Open a port that speaks TLS.

        whom: who connects to it: "peers", whose certificates have rules of their own, "clients", or "probes", who need
        no certificate: what they may ask without one is decided elsewhere.
        plain_answer: the last and only words to somebody who speaks plain text. make: see `TlsServer`.
        """
        context = LiveServer(
            lambda: cast(ssl.SSLContext, getattr(self._loaded, f"for_{whom}")),
            plain_answer,
            partial(_on_failure, whom),
        )
        has_room = partial(has_files_left, SPARE_OF_PEERS if whom == "peers" else SPARE)
        # Peers are looked after once they have said who they are.
        on_connected = self._certified.add if whom != "peers" else lambda transport: None
        timeout_s = ANSWER_S_MAX if whom == "peers" else HANDSHAKE_TIMEOUT_S
        return TlsServer(sock, make, context, backlog, has_room, on_connected, timeout_s)

    async def watch(self, look_s: float = LOOK_S) -> None:
        """Take up renewed files, and end connections whose certificates count no more, until cancelled.

        Those that are refused are read again and again: they may become right without being written, by `chmod` or
        when the clock is set.
        """
        seen, problem = self._stamp, ""
        while True:
            await asyncio.sleep(look_s)
            stamp = self._stamps()
            if stamp == seen != self._stamp:
                former, problem = problem, await self._renew()
                if not problem:
                    self._stamp = stamp
                elif problem != former:
                    left = f"it is valid for {self.days_left} more days"
                    log.error(
                        "renewed certificate refused: keeping the old one", extra={"reason": problem, "old": left}
                    )
            seen = stamp
            self._certified.look()
            self._remind()

    async def _renew(self) -> str:
        """Take up the files as they are; return what is wrong with them, "" if nothing is."""
        try:
            loaded = await asyncio.to_thread(_load, self._terms)
            if loaded.cluster != self._loaded.cluster:
                raise BadCertificates(f"the new certificate is of cluster {loaded.cluster}, not {self._loaded.cluster}")
        except BadCertificates as error:
            return str(error)
        withdrawn = _withdrawn(self._loaded, loaded)
        self._certified.renew(loaded.contexts, withdraws=bool(withdrawn))
        if withdrawn:
            log.warning("a CA was removed: closing all connections", extra={"count": len(withdrawn)})
        self._loaded, self._reminded_s = loaded, 0.0
        log.info("renewed certificate loaded", extra={"days_left": self.days_left})
        return ""

    def _stamps(self) -> tuple[object, ...]:
        return self._terms.files.stamp() + self._terms.clients_ca.stamp()

    def _remind(self) -> None:
        now_s = time.time()
        if now_s - self._reminded_s <= _REMIND_S:
            return
        self._reminded_s = now_s
        if self._loaded.expires_s - now_s < SOON_S:
            log.warning("the certificate expires soon: renew it", extra={"days_left": self.days_left})
        if self.ends["authority"] - now_s < AUTHORITY_SOON_S:
            log.warning(
                "a CA expires soon, which invalidates all its certificates: renew or replace it, or remove it from"
                " the file",
                extra={"days_left": self.authority_days_left},
            )


def _load(terms: Terms) -> _Loaded:
    """Read all files, and try the certificate in both of its roles. Raises: BadCertificates."""
    believed = certificates_in(terms.files.ca), certificates_in(terms.clients_ca.ca)
    for_peers, for_clients = server_side(terms.files), server_side(terms.clients_ca, terms.clients)
    dialling = client_side(terms.files)
    dialling.check_hostname = False  # `PeerNames` looks for the name of a node instead
    try:
        certificate = certificate_of(for_peers, dialling)
        cluster = cluster_of(certificate, terms.node)
    except BadCertificates as error:
        problem = f"{terms.files.cert} cannot be the certificate of node {terms.node}: {error}"
        raise BadCertificates(problem, error.may_pass) from None
    if terms.clients_ca != terms.files:
        open_second_door(for_clients, MEMBERS_HOST, for_peers, partial(names_a_node, cluster=cluster))
    _check_host(terms, server_side(terms.files, ssl.CERT_NONE))
    for_probes = server_side(terms.clients_ca, ssl.CERT_OPTIONAL)
    # gRPC clients offer only h2. Browsers and curl offer both, and get the first.
    for_probes.set_alpn_protocols(["http/1.1", "h2"])
    authorities = authorities_in(for_peers) | authorities_in(for_clients)
    return _Loaded(for_peers, for_clients, for_probes, dialling, cluster, _end_of(certificate), authorities, believed)


def _withdrawn(before: _Loaded, now: _Loaded) -> set[bytes]:
    """Return what was believed at a port, and is not any more; at another one it may still be."""
    return {gone for former, present in zip(before.believed, now.believed, strict=True) for gone in former - present}


def authorities_in(context: ssl.SSLContext) -> dict[bytes, float]:
    """Return the authorities that a context believes, and when each of them ends, in Unix time."""
    ends = map(_end_of, context.get_ca_certs())
    return dict(zip(context.get_ca_certs(binary_form=True), ends, strict=True))


def _days_until(end_s: float) -> int:
    return int((end_s - time.time()) // 86_400)


def _check_host(terms: Terms, serving: ssl.SSLContext) -> None:
    """Warn if clients will refuse this node: they look for the host that they connect to."""
    try:
        certificate_of(serving, client_side(Files(terms.files.ca)), terms.host)
    except BadCertificates as error:
        log.warning(
            "the certificate does not list this node's address, so clients will reject it", extra={"reason": str(error)}
        )


def _end_of(certificate: Mapping[str, Any]) -> float:
    return float(ssl.cert_time_to_seconds(certificate["notAfter"]))


def _on_failure(whom: str, reason: str) -> None:
    log.warning("connection refused", extra={"port": f"for {whom}", "reason": f"TLS: {reason}"})

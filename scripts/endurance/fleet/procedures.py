"""The procedures of the manual, command by command. They wait only where the manual says so.

Each ends with a proof that it has taken effect, because a procedure that does nothing would harm no client either.
"""

from __future__ import annotations

import asyncio
import secrets
import shutil
import socket
import ssl
from base64 import b64encode
from collections.abc import Callable
from functools import partial

import click

import paxoskv
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.net.tls.contexts import certificates_in
from scripts.cluster import PATIENCE_S, wait_for
from scripts.endurance.fleet.deployment import NEW_NODE, OTHERS, USER, Deployment


def change_password(site: Deployment) -> None:
    """Follow "Changing a password" in docs/security.md."""
    old, site.password = site.password, secrets.token_hex()
    site.run(f"user password {USER} --keep-old", PAXOSKV_NEW_PASSWORD=site.password)
    for host in site.hosts:
        (host / "password").write_text(f"{site.password}\n")
    site.run(f"user password {USER} --drop-old")
    _await_refusal(site, "the old password", paxoskv.LoginFailed, _context(site, "certs", USER), old)


def renew_certificates(site: Deployment) -> None:
    """Follow "Renewing" in docs/security.md."""
    before = (site.directory / f"certs/client-{USER}.pem").read_bytes()
    site.run("certs renew")
    for node in site.nodes:
        site.copy([f"certs/node-{node}.pem"], [site.machine(node)])
    site.copy([f"certs/client-{USER}.pem"], site.hosts)
    if (site.directory / f"certs/client-{USER}.pem").read_bytes() == before:
        raise click.ClickException("`paxoskv certs renew` has renewed nothing")
    for node in site.nodes:
        wait_for(f"the new certificate of node {node}", partial(_shows_its_certificate, site, node))


def replace_ca(site: Deployment) -> None:
    """Follow "Replacing the CA" in docs/repairs.md."""
    site.run("certs init --name prod --dir new")
    with (site.directory / "certs/ca.pem").open("a") as both:
        both.write((site.directory / "new/ca.pem").read_text())
    site.copy(["certs/ca.pem"], [*site.machines(), *site.hosts])

    for name in ("admin", USER, *OTHERS):
        site.run(f"certs client {name} --dir new")
    site.copy([f"new/client-{USER}.key", f"new/client-{USER}.pem"], site.hosts)
    for node in site.nodes:
        site.run(f"certs node {node} --host {LOOPBACK} --dir new")
        site.copy([f"new/node-{node}.key", f"new/node-{node}.pem"], [site.machine(node)])

    site.copy(["new/ca.pem"], [*site.machines(), *site.hosts])
    (site.directory / "certs").rename(site.directory / "certs.old")
    (site.directory / "new").rename(site.directory / "certs")
    _await_refusal(site, "the old CA", paxoskv.CertificateRefused, _context(site, "certs.old", USER))


def revoke_keys(site: Deployment) -> None:
    """Follow "Revoking a key" in docs/security.md twice, because only the first time needs a restart."""
    (site.directory / "stolen").mkdir()
    for name in OTHERS:
        for suffix in ("pem", "key"):
            shutil.move(site.directory / f"certs/client-{name}.{suffix}", site.directory / "stolen")
        site.run(f"certs client {name}")
        site.run(f"certs revoke stolen/client-{name}.pem")
        site.copy(["certs/revoked.pub"], site.machines())
        if name == OTHERS[0]:
            for node in site.nodes:
                site.configure(node, tls_revoked_keys=str(site.machine(node) / "revoked.pub"))
            restart_nodes(site)
        _await_refusal(site, f"the key of {name}", paxoskv.CertificateRefused, _context(site, "stolen", name))


def restart_nodes(site: Deployment) -> None:
    """Follow "Stopping a node" in docs/operations.md."""
    for node in site.nodes:
        site.stop(node)
        site.start(node)
        site.await_health()


def replace_node(site: Deployment) -> None:
    """Follow "Replacing a dead node" in docs/operations.md. The dead node was the leader, and the new one becomes it.

    The fleet is never told the new address.
    """
    dead = site.await_health()["leader"]
    site.kill(dead)
    site.install_node(NEW_NODE, join=site.peer_address(min(site.nodes)), listen_peer=site.peer_address(NEW_NODE))
    if (site.directory / "certs/revoked.pub").exists():
        site.copy(["certs/revoked.pub"], [site.machine(NEW_NODE)])
        site.configure(NEW_NODE, tls_revoked_keys=str(site.machine(NEW_NODE) / "revoked.pub"))
    site.start(NEW_NODE)
    site.run(f"member replace {dead} {NEW_NODE}={site.peer_address(NEW_NODE)}")
    site.await_health()
    site.run(f"transfer {NEW_NODE}")


PROCEDURES: dict[str, Callable[[Deployment], None]] = {
    "new password": change_password,
    "renewed certificates": renew_certificates,
    "new CA": replace_ca,
    "revoked keys": revoke_keys,
    "rolling restart": restart_nodes,
    "replaced node": replace_node,
}
INTERRUPTING = (change_password, replace_node)
"""The procedures in which a call may time out: all clients wait for two password hashes, or for an election."""


def _context(site: Deployment, folder: str, name: str) -> ssl.SSLContext:
    """Return the context of a client that trusts the present CA, and has its own files from `folder`."""
    own = site.directory / folder / f"client-{name}"
    return paxoskv.tls_context(site.directory / "certs/ca.pem", f"{own}.pem", f"{own}.key")


def _shows_its_certificate(site: Deployment, node: int) -> bool:
    host, _, port = site.endpoint(node).partition(":")
    with (
        socket.create_connection((host, int(port)), PATIENCE_S) as plain,
        _context(site, "certs", "admin").wrap_socket(plain, server_hostname=host) as secure,
    ):
        shown = b64encode(secure.getpeercert(binary_form=True) or b"")
    return shown in certificates_in(site.directory / f"certs/node-{node}.pem")


def _await_refusal(
    site: Deployment, what: str, refusal: type[Exception], context: ssl.SSLContext, password: str | None = None
) -> None:
    async def is_refused(node: int) -> bool:
        user = USER if password else None
        try:
            async with paxoskv.connect(site.endpoint(node), ssl=context, user=user, password=password):
                return False
        except paxoskv.PaxoskvError as error:
            return isinstance(error, refusal)

    async def all_refuse() -> bool:
        return all(await asyncio.gather(*map(is_refused, site.nodes)))

    wait_for(f"all nodes to refuse {what}", lambda: asyncio.run(all_refuse()))

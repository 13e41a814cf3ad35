"""Checks the settings, addresses and certificates of a node before it asks to join.

A node that fails only after it was added leaves the cluster with a dead member.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from paxoskv.kv.members import NODE_MAX
from paxoskv.net.tls.certificate_names import UNKNOWN_NODE
from paxoskv.net.tls.contexts import BadCertificates
from paxoskv.node.config import NodeConfig, made
from paxoskv.node.runtime.certificate_reload import check_certificates
from paxoskv.node.runtime.ports import bind
from paxoskv.node.settings import ConfigError
from paxoskv.storage.startup_checks import check_sqlite

RETRY_S = 0.5


async def check_settings(values: Mapping[str, Any]) -> None:
    """Check the settings, and that the given ports can be opened. The default ports depend on the node's number.

    values: settings by field name. Raises: ConfigError; NodeFailure; SQLiteTooOld.
    """
    check_sqlite()
    config = _provisional(values)
    (await bind(config.listen_peer, "peers")).close()
    if values.get("listen_client"):
        (await bind(config.listen_client, "clients")).close()


async def wait_for_certificates(values: Mapping[str, Any], report: Callable[[str], None]) -> None:
    """Wait until the node's certificates are usable. Raises: ConfigError, if waiting cannot help."""
    terms, problem = _provisional(values).tls, ""
    if terms is None:
        return None
    if values.get("rejoin") or "node" not in values:
        terms = replace(terms, node=UNKNOWN_NODE)
    while True:
        try:
            return check_certificates(terms)
        except BadCertificates as error:
            if not error.may_pass:
                raise ConfigError(f"no TLS: {error}") from None
            if str(error) != problem:
                problem = str(error)
                report(f"waiting to join: no TLS: {problem}")
        await asyncio.sleep(RETRY_S)


def _provisional(values: Mapping[str, Any]) -> NodeConfig:
    """Return the configuration, with placeholders for what only the cluster can tell. Raises: ConfigError."""
    placeholders: dict[str, Any] = {}
    if "node" not in values:
        placeholders |= {"node": NODE_MAX, "routes": {}}
    if "cluster" not in values:
        placeholders |= {"cluster": {NODE_MAX: values["listen_peer"]}, "phase2_quorum": None}
    return made({"join": "a member", **values, **placeholders})

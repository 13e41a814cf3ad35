"""Protects the HTTP port from requests that other web sites make through a user's browser.

Any site can make a browser send requests to a local port. It can read the replies only if its own name suddenly
resolves to that machine (DNS rebinding), and the Host header then reveals that name. IP addresses cannot be rebound.
The Origin header identifies the requesting page, and Sec-Fetch-Site tells whether the browser considers it same-origin.
A page cannot forge these headers.

A proxy may contact the node under a different name or port. Host and Origin then differ.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Mapping

from paxoskv.internal.untrusted_input import shown

_ADVICE = "use the node's listen address, or add the name to its http_hosts setting"


class AllowedHosts:
    """Checks request headers. names: this node's, besides `localhost`. is_local: only this machine can connect."""

    def __init__(self, names: Collection[str], is_local: bool) -> None:
        self._listed = {_name_in(name.strip()) for name in names} - {""}
        self._is_local = is_local

    def refusal(self, headers: Mapping[str, str]) -> str | None:
        """Return why a request with these headers is not answered, None if it is."""
        host, origin, site = headers.get("Host"), headers.get("Origin"), headers.get("Sec-Fetch-Site")
        if host is None:
            return "the request has no Host header"
        if not self._is_allowed(_name_in(host)):
            return f"the host name {shown(host)} is not allowed: {_ADVICE}"
        if origin is not None and not self._is_our_page(origin.partition("://")[2], host, site):
            return f"requests from {shown(origin)} are not allowed: {_ADVICE}"
        if site in ("cross-site", "same-site") and headers.get("Sec-Fetch-Mode") != "navigate":
            return "other sites may only link to this node"
        return None

    def _is_our_page(self, origin: str, host: str, site: str | None) -> bool:
        """Whether the origin is this node's own page, directly or behind a proxy."""
        if origin.lower() == host.lower():
            return True
        name = _name_in(origin)
        if site is None:  # browsers send it only over TLS and to localhost
            return name in self._listed
        return site == "same-origin" and self._is_allowed(name)

    def _is_allowed(self, name: str) -> bool:
        """Accept this node's names, and IP addresses, because DNS rebinding needs a name."""
        if name == "localhost" or name in self._listed:
            return True
        try:
            address = ipaddress.ip_address(name)
        except ValueError:
            return False
        return address.is_loopback or not self._is_local


def _name_in(host: str) -> str:
    """Return the name or address in `name`, `name:port`, `address`, `[address]` or `[address]:port`.

    A name is the same with and without a final dot.
    """
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host if host.count(":") > 1 else host.partition(":")[0].lower().removesuffix(".")

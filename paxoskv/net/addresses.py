"""Node addresses in their written form: `host:port`, or `[address]:port` for IPv6."""

from __future__ import annotations

import re
from ipaddress import ip_address

from paxoskv.internal.untrusted_input import shown

_PORT_MAX = 65_535
_HOST_CHARS_MAX = 253
"""The limit for a DNS name."""


def split_address(text: str) -> tuple[str, int] | None:
    """Return (host, port), without the brackets of an IPv6 address. Return None if `text` is not an address."""
    host, _, port = text.strip().rpartition(":")
    is_bracketed = host.startswith("[") and host.endswith("]")
    if is_bracketed:
        host = host[1:-1]
    is_number = port.isascii() and port.isdigit() and len(port) <= len(str(_PORT_MAX))
    if not host or not is_number or not 0 < int(port) <= _PORT_MAX or (":" in host and not is_bracketed):
        return None
    return host, int(port)


def may_hold_password(text: str) -> bool:
    """Return whether text looks like a URL, a piece of one, or another system's connection string. No address does."""
    return re.search(r"[@?]|[:/]/|password=", text, re.IGNORECASE) is not None


def shown_address(text: str) -> str:
    """Return what was given as an address, for a message."""
    return "(not shown, because it may hold a password)" if may_hold_password(text) else shown(text)


def is_wildcard(address: str) -> bool:
    """Return whether an address means every interface of a machine. A node can listen there, but not be dialled."""
    found = split_address(address)
    return found is not None and found[0] in ("0.0.0.0", "::")


def is_name(host: str) -> bool:
    """Return whether a host is a name that each machine may resolve differently. `localhost` is not."""
    try:
        ip_address(host)
    except ValueError:
        return host not in ("", "localhost")
    return False


def names_in_certificate(host: str) -> list[str]:
    """Return the names by which a certificate may list a host, the usual one first.

    A final dot only keeps the resolver from its search domains, and certificates omit it (RFC 6066, section 3). But
    a certificate may list only the name as it was typed, with the dot.
    """
    return [host[:-1], host] if host.endswith(".") and host != "." else [host]


def why_no_address(text: str) -> str | None:
    """Return what is wrong with an address that is new to the cluster, None if it can be dialled.

    A pasted address often contains an invisible character. In a host name it is rejected, as are spaces and names that
    have no DNS encoding.
    """
    found = split_address(text)
    if found is None:
        return f"{shown_address(text)} is not a valid address: write HOST:PORT, like 127.0.0.1:7401 or [::1]:7401"
    host, _ = found
    if len(host) > _HOST_CHARS_MAX:
        return f"{shown_address(text)} is not a valid address: a host name has at most {_HOST_CHARS_MAX} characters"
    if strange := [character for character in host if character.isspace() or not character.isprintable()]:
        return (
            f"{shown_address(text)} is not a valid address: it contains the invisible character"
            f" U+{ord(strange[0]):04X}. Retype it"
        )
    try:
        host.encode("idna").decode().encode("idna")  # again, since "…" becomes three dots
    except UnicodeError as error:
        return f"{shown_address(text)} is not a valid address: bad host name ({error})"
    return None

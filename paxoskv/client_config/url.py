"""Splits `paxoskv://user:password@host:port,host:port`, and `paxoskvs://...?ca=FILE&cert=FILE&key=FILE` for TLS.

No error quotes the URL, because in a mistyped one the password can be anywhere. `urlsplit` is not used, since its
errors do quote it, and it knows only one host.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from paxoskv.client_config.access import PLAIN_SCHEME, TLS_SCHEME, Access, BadEnvironment
from paxoskv.net.addresses import split_address

_START = re.compile(rf"\s*({PLAIN_SCHEME}|{TLS_SCHEME})://", re.IGNORECASE | re.ASCII)
_ADDRESS = re.compile(r"([\w.-]+|\[[0-9A-Fa-f:.]+(%[\w.-]+)?\]):[0-9]+")
_FILES = ("ca", "cert", "key")
_PARAMETER = re.compile(r"([A-Za-z_-]{1,40})=(.*)", re.DOTALL)


class Target(NamedTuple):
    """endpoints: `host:port,host:port`. access: what else a URL has named."""

    endpoints: str
    access: Access


def split_url(text: str, name: str = "the URL") -> Target:
    """Split a URL of paxoskv. Any other text is returned as the endpoints, which the client checks.

    name: what errors call the URL. Raises: BadEnvironment.
    """
    start = _START.match(text)
    if start is None:
        return Target(text, Access())
    try:
        return _split(start[1].lower(), text[start.end() :].rstrip())
    except BadEnvironment as error:
        raise BadEnvironment(f"{name} {error}") from None


def _split(scheme: str, text: str) -> Target:
    if "://" in text:
        raise BadEnvironment(f"has :// twice: list all nodes in one URL, as in {scheme}://host1:7301,host2:7301")
    login, _, rest = text.rpartition("@")  # the last one, so that no part of a password is taken for a host
    if re.search(r"[/?#]", login):
        raise BadEnvironment(
            "has /, ? or # before an @: write them as %2F, %3F and %23 in a user or password, and @ as %40 in a"
            " file name"
        )
    if "#" in rest:
        raise BadEnvironment("has a fragment or a comment: remove it, or write # as %23 in a file name")
    place, _, query = rest.partition("?")
    hosts, _, path = place.partition("/")
    endpoints = [host.strip() for host in hosts.split(",")]
    for number, endpoint in enumerate(endpoints, start=1):
        if split_address(endpoint) is None or not _ADDRESS.fullmatch(endpoint):
            raise BadEnvironment(
                f"has no HOST:PORT as its address number {number}: write it like"
                f" {scheme}://user:password@host1:7301,host2:7301"
            )
    if path:
        raise BadEnvironment("has a path, but paxoskv has no databases: remove it, and use a prefix for your keys")
    files = _files(query)
    if files and scheme == PLAIN_SCHEME:
        raise BadEnvironment(f"has the parameter {next(iter(files))}, which is for TLS: begin it with {TLS_SCHEME}://")
    user, colon, password = login.partition(":")
    if not colon and "%3a" in user.lower():
        raise BadEnvironment("has %3A in its user, and no password: leave the colon between the two unencoded")
    ca, cert, key = map(files.get, _FILES)
    access = Access(ca, cert, key, _decoded(user) or None, url_password=_decoded(password) or None, scheme=scheme)
    return Target(",".join(endpoints), access._replace(url_password_of=access.url_password and access.user))


def _files(query: str) -> dict[str, str]:
    files: dict[str, str] = {}
    for part in filter(None, query.split("&")):
        found = _PARAMETER.fullmatch(part)
        if found is None:
            raise BadEnvironment("has a parameter that is not NAME=FILE: it takes ca=, cert= and key=")
        name, value = found.groups()
        if name not in _FILES:
            raise BadEnvironment(f"has the unknown parameter {name}: it takes only ca, cert and key")
        if name in files:
            raise BadEnvironment(f"has the parameter {name} twice: remove one")
        if not value:
            raise BadEnvironment(f"has no file in its parameter {name}: name one, or remove the parameter")
        if "=" in value:
            raise BadEnvironment(f"has a second = in its parameter {name}: put & between parameters, or write %3D")
        files[name] = _decoded(value)
    return files


def _decoded(text: str) -> str:
    from urllib.parse import unquote  # imported late, so that commands without a URL start faster

    decoded = unquote(text, errors="surrogateescape")  # a file name may be any bytes, and `connect` checks the login
    if "\0" in decoded:
        raise BadEnvironment("has a zero byte, which no file name or environment variable can hold: remove it")
    return decoded

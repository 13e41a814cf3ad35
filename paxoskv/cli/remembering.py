"""Stores the tokens from `paxoskv login`, one per list of endpoints, in a file that only its owner can read."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from paxoskv.cli.access import PASSWORD_VARIABLE, Access
from paxoskv.textfiles import to_utf8


def remembered(access: Access, endpoints: str) -> Access:
    """Return `access` with the token that is kept for the cluster at these endpoints.

    It is that of the user whom `access` names, who has no other password, or else of whoever has logged in.
    """
    known = _read()
    user, token = known.get(_kept_for(endpoints, known), (None, None))
    if access.user is None:
        return access._replace(user=user, token=token)
    is_needed = access.user == user and not os.environ.get(PASSWORD_VARIABLE)
    return access._replace(token=token) if is_needed else access


def remember(endpoints: str, user: str, token: str) -> Path:
    """Keep a token; return the file. Raises: OSError."""
    with _changed() as known:
        known[endpoints] = user, token
    return _file()


def forget(endpoints: str) -> bool:
    """Drop the token of a cluster; return whether there was one. Raises: OSError."""
    known = _read()
    if _kept_for(endpoints, known) not in known:
        return False
    with _changed() as known:
        return known.pop(_kept_for(endpoints, known), None) is not None


def _kept_for(endpoints: str, known: Mapping[str, tuple[str, str]]) -> str:
    """Return the key of the saved login to use: these endpoints, or else a list that includes all of them.

    A partial match is not enough: a token is sent only to nodes that the user logged in to.
    """
    asked = _each(endpoints)
    return endpoints if endpoints in known else next((kept for kept in known if asked <= _each(kept)), endpoints)


def _each(endpoints: str) -> set[str]:
    return {endpoint.strip() for endpoint in endpoints.split(",")}


@contextmanager
def _changed() -> Iterator[dict[str, tuple[str, str]]]:
    """Yield the tokens, and atomically save them after the block. Raises: OSError.

    A file lock keeps concurrent logins from overwriting each other.
    """
    file = _file()
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with file.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        known = _read()
        yield known
        draft = file.with_suffix(f".{os.getpid()}")
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as stream:
            json.dump(known, stream)
        draft.replace(file)


def _file() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "paxoskv" / "logins.json"


def _read() -> dict[str, tuple[str, str]]:
    """Return the tokens by endpoints; what cannot be read has none: then nodes ask for a login."""
    try:
        known = json.loads(to_utf8(_file().read_bytes()))
        return {endpoints: (str(user), str(token)) for endpoints, (user, token) in known.items()}
    except (OSError, RuntimeError, ValueError, TypeError, AttributeError):
        return {}

"""What a node and the workers of its application exchange: the options of `serve`, and the messages of their socket.

A worker sends one line: the process id of its server's master, or 0. It leaves by closing its half of the connection.

The node sends lines. `Greeting` comes once, when the worker may go on. `STAYS` answers a worker that leaves, unless the
node stops. All other lines are the node's standard error, which goes to the oldest worker alone.
"""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from difflib import get_close_matches
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from paxoskv.net.addresses import is_wildcard, why_no_address
from paxoskv.node.config import NodeConfig, made, settings
from paxoskv.node.settings import NODE_MAX, ConfigError, parse_address
from paxoskv.untrusted import shown

DEFAULT_ADDRESS = "127.0.0.1:7401"

_DECIDED_BY_SERVE = {
    "dir": "the directory is the first argument",
    "node": "a node's number follows from me and members",
    "cluster": "give members",
    "join": "give members",
    "bootstrap": "the first start founds the cluster",
    "rejoin": "a replica with an empty directory always replaces itself",
}

T = TypeVar("T")

SOCKET_NAME = "serve.sock"
LOCK_NAME = "serve.lock"
"""The worker that locks this file starts the node. The node inherits the lock, and so keeps it until it has ended."""

GREETING = b"greeting "
STAYS = b"stays"

STOP_S = 10.0
"""The longest time that a node takes to stop. After it, the node exits as if it had been killed."""

_PATH_BYTES_MAX = 100
"""macOS allows 104 bytes for the path of a socket, and Linux 108."""


class Options(msgspec.Struct, frozen=True):
    """What an application asks of its node.

    me: the node's peer address, or "" if it may choose one. members: all peer addresses, sorted. given: further
    settings by key, as a configuration file would hold them.
    """

    directory: str
    me: str
    members: tuple[str, ...]
    given: dict[str, Any]

    @property
    def path(self) -> Path:
        """The data directory."""
        return Path(self.directory)

    @property
    def values(self) -> dict[str, Any]:
        """The given settings and the directory, by the name of their field in `NodeConfig`. Raises: ConfigError."""
        known = settings()
        return {"directory": self.path} | {key: known[key].from_toml(value) for key, value in self.given.items()}

    def as_founder(self, address: str) -> dict[str, Any]:
        """Return `node` and `cluster` for a cluster that these members found. address: this node's peer address."""
        members = self.members or (address,)
        return {"node": members.index(address) + 1, "cluster": dict(enumerate(members, start=1))}

    def provisional(self) -> NodeConfig:
        """Return the configuration with placeholders for what the node will choose. Raises: ConfigError."""
        return made({"listen_client": "localhost:1", **self.values, **self.as_founder(self.me or DEFAULT_ADDRESS)})


def to_options(
    directory: str | os.PathLike[str], me: str | None, members: str | Iterable[str] | None, given: Mapping[str, object]
) -> Options:
    """Check the arguments of `serve`. Relative paths are resolved now. Raises: ConfigError, TypeError."""
    own = "" if me is None else _address("me", me)
    if members is None:
        listed = [own] if own else []
    else:
        listed = [_address("members", one) for one in (members.split(",") if isinstance(members, str) else members)]
        if not own:
            raise ConfigError("me is not set: with members, give the address of this replica as me")
        if own not in listed:
            raise ConfigError(f"me is {own}, which is not in members {listed}: write it the same way in both")
        if twice := next((one for one in listed if listed.count(one) > 1), None):
            raise ConfigError(f"members: {twice} is listed twice: each replica needs its own address")
        if len(listed) > NODE_MAX:
            raise ConfigError(f"members has {len(listed)} addresses: at most {NODE_MAX} are allowed")
    path = settings()["directory"].from_toml(os.fspath(directory))
    values = {key: _setting(key, value) for key, value in given.items() if value is not None}
    options = Options(str(path.absolute()), own, tuple(sorted(listed, key=parse_address)), values)
    options.provisional()
    return options


def _address(name: str, given: object) -> str:
    if not isinstance(given, str):
        raise TypeError(f"{name} must hold text like 'app-1:7401', not {type(given).__name__}")
    if why_not := why_no_address(address := given.strip()):
        raise ConfigError(f"{name}: {why_not}")
    if is_wildcard(address):
        raise ConfigError(f"{name}: {address} cannot be dialled: name the host, and set listen_peer to the wildcard")
    return address


def _setting(key: str, value: object) -> object:
    """Return a setting's value as a configuration file would hold it."""
    if key in _DECIDED_BY_SERVE:
        raise ConfigError(f"serve does not take the setting {key}: {_DECIDED_BY_SERVE[key]}")
    known = {setting.key: setting for setting in settings().values()}
    if key not in known:
        hint = "".join(f": did you mean {meant}?" for meant in get_close_matches(key, known, 1))
        raise ConfigError(f"unknown setting {shown(key)}{hint or ': `paxoskv node --help` lists the settings'}")
    if known[key].kind is dict and isinstance(value, Mapping):
        value = ",".join(f"{node}={address}" for node, address in value.items())
    parsed = known[key].from_toml(os.fspath(value) if isinstance(value, os.PathLike) else value)
    return str(parsed.absolute()) if isinstance(parsed, Path) else value


# The Unix socket between a node and the workers of its application


class Greeting(msgspec.Struct, frozen=True):
    """options: those that the node was started with. listen_client, advertise_client: its settings of that name."""

    options: Options
    listen_client: str
    advertise_client: str


def to_json(message: Options | Greeting) -> str:
    """Return a message as one line of ASCII. The JSON of msgspec cannot hold a path that is not UTF-8."""
    return json.dumps(msgspec.to_builtins(message))


def from_json(line: str | bytes, kind: type[T]) -> T:
    """Return the message that `to_json` has written."""
    return msgspec.convert(json.loads(line), kind)


@contextmanager
def socket_path(directory: Path) -> Iterator[str]:
    """Yield a path of the directory's socket that is short enough to bind or connect to. Raises: OSError."""
    if len(os.fsencode(directory / SOCKET_NAME)) <= _PATH_BYTES_MAX:
        yield str(directory / SOCKET_NAME)
        return
    parent = tempfile.gettempdir()
    with tempfile.TemporaryDirectory(dir=parent if len(os.fsencode(parent)) < 60 else "/tmp") as folder:
        os.symlink(directory, f"{folder}/d")
        yield f"{folder}/d/{SOCKET_NAME}"

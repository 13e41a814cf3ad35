"""Joins a cluster: a new member asks an existing one for its number and the cluster-wide settings (P34).

The answer is saved in the data directory, so later starts need not ask. The cluster decides which nodes join: a node
waits until its address has been added.

With the setting `rejoin`, a member whose directory is lost joins in the same way, under a new number. It repeats its
request, and each time the leader takes the next possible step. So the node keeps no state, and an interrupted rejoin
resumes by itself.
"""

from __future__ import annotations

import asyncio
import json
import os
import ssl
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from itertools import cycle
from pathlib import Path
from typing import Any, NamedTuple

from paxoskv.net.checks import items, number, text, words
from paxoskv.net.dialling import Dialler
from paxoskv.net.node_names import names_a_node
from paxoskv.net.peering import JOIN, PEER_MAGIC, REJOIN, Refused, Roll, decode_hello, decode_roll
from paxoskv.net.protocol import ProtocolError, decode, encode
from paxoskv.net.stream import FrameStream
from paxoskv.net.tls import BadCertificates, Files, LiveClient, ReloadingContext, explain
from paxoskv.node.service_manager import ServiceManager
from paxoskv.node.settings import ConfigError, Setting, parse_address
from paxoskv.storage.directory import FILE_MODE, sync, usable
from paxoskv.storage.lockfile import DirectoryLock
from paxoskv.storage.precheck import has_journal

FILE_NAME = "joined.json"
ANSWER_BYTES_MAX = 1 << 18
RETRY_S = 0.5


class Joined(NamedTuple):
    """The answer to a new member. birth: the cluster-wide settings, by key. roll: the members at that time."""

    node: int
    birth: dict[str, Any]
    roll: Roll


def kept(directory: Path) -> Joined | None:
    """Return the saved answer to a node's join request, or None if the node did not join. Raises: ConfigError."""
    file = directory / FILE_NAME
    try:
        content = json.loads(file.read_bytes())
        slot, highest, members = content["roll"]
        roll = decode_roll((slot, highest, tuple(map(tuple, members))))
        return Joined(number(content["node"]), dict(content["birth"]), roll)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise ConfigError(f"{file} cannot be read: {error}. Put the original back, or replace this node") from None


class JoinRequest(NamedTuple):
    """A request to join.

    through: the peer addresses of members. node: the number of this node, or 0 if none was given. has_lost: the node
    was a member at this address and has lost its directory. founded_at: its address in the cluster list, or "".
    """

    address: str
    through: tuple[str, ...]
    node: int = 0
    has_lost: bool = False
    founded_at: str = ""

    def encode(self) -> bytes:
        """Return the payload of the request."""
        if self.has_lost:
            return encode(PEER_MAGIC, REJOIN, self.address)
        return encode(PEER_MAGIC, JOIN, self.address, self.node)


Waiting = Callable[[Mapping[str, Any]], AbstractAsyncContextManager[None]]
"""A context that is open while a node with these settings waits to join."""


def join(
    values: Mapping[str, Any],
    settings: Mapping[str, Setting],
    tell: Callable[[str], None],
    waiting: Waiting = lambda values: nullcontext(),
) -> dict[str, Any]:
    """Join the cluster if the settings require it and the node has not joined yet. Return the result of `completed`.

    tell: called with the reason for waiting whenever it changes. Raises: ConfigError; StorageError.
    """
    wanted = _wanted(values)
    if wanted is not None:
        with DirectoryLock(values["directory"]):  # only one process waits, and other commands can find it
            joined = asyncio.run(_wait(wanted, values, tell, waiting))
            if joined is not None:
                _keep(values["directory"], joined)
    return completed(values, settings)


def _wanted(values: Mapping[str, Any]) -> JoinRequest | None:
    """Return the request that a node has to send, or None if it can start. Raises: ConfigError; StorageError."""
    if "directory" not in values or kept(values["directory"]) is not None:
        return None
    through = tuple(map(str.strip, values["join"].split(","))) if values.get("join") else ()
    if not values.get("rejoin"):
        if "join" not in values:
            return None
        if "listen_peer" not in values:
            raise ConfigError("listen_peer is not set: with --join, give --listen-peer the address that was added")
        return JoinRequest(values["listen_peer"], through, values.get("node", 0))
    if values.get("bootstrap") or has_journal(values["directory"]):
        return None
    founders, address = dict(values.get("cluster", {})), values.get("listen_peer", "")
    founded_at = founders.pop(values.get("node", 0), "")
    if founded_at and (not address or parse_address(address)[0] in ("0.0.0.0", "::")):  # a wildcard cannot be dialled
        address = founded_at
    if not address:
        raise ConfigError("listen_peer is not set: with --rejoin, a node that is not in the cluster list needs it")
    if not (through or founders):
        raise ConfigError("rejoin needs the addresses of other members: set cluster (--cluster) or join (--join)")
    return JoinRequest(address, through or tuple(founders.values()), has_lost=True, founded_at=founded_at)


def completed(values: Mapping[str, Any], settings: Mapping[str, Setting]) -> dict[str, Any]:
    """Return `values`, plus the settings that the node received if it has joined. Raises: ConfigError."""
    joined = kept(values["directory"]) if "directory" in values else None
    own_number = {"node", "join"} if values.get("rejoin") else set()  # these describe its first incarnation
    if joined is None:
        return {name: value for name, value in values.items() if name != "join" or not own_number}
    values = {name: value for name, value in values.items() if name not in own_number}
    told = {"node": joined.node}
    names = {setting.key: name for name, setting in settings.items()}
    for key, value in joined.birth.items():
        if key not in names:
            raise ConfigError(f"the cluster uses the setting {key!r:.40}, which this version does not know: upgrade it")
        told[names[key]] = settings[names[key]].from_toml(value)
    for name, value in told.items():
        if values.get(name, value) != value:
            raise ConfigError(
                f"{settings[name].key} is {values[name]} here, and {value} in the cluster that was joined: omit the"
                " setting"
            )
    own = {node: address for node, _, address, _ in joined.roll.members}.get(joined.node, "")
    return {"join": FILE_NAME, "listen_peer": own, **values, **told}


def _keep(directory: Path, joined: Joined) -> None:
    """Save the answer durably, before the node talks to any peer."""
    draft = directory / f"{FILE_NAME}.new"
    with usable(directory):
        fd = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, FILE_MODE)
        with open(fd, "w") as file:
            json.dump(joined._asdict(), file, indent=1)
        sync(draft)
        draft.rename(directory / FILE_NAME)
        sync(directory)


async def _wait(
    wanted: JoinRequest, values: Mapping[str, Any], tell: Callable[[str], None], waiting: Waiting
) -> Joined | None:
    async with ServiceManager().extended_timeout("waiting to join"), waiting(values):
        return await _wait_for_answer(wanted, values, tell)


async def _wait_for_answer(
    wanted: JoinRequest, values: Mapping[str, Any], tell: Callable[[str], None]
) -> Joined | None:
    """Ask the members in turn until one answers. Return None if the lost directory has reappeared.

    Raises: ConfigError, if waiting cannot help.
    """
    told: dict[str, str] = {}
    dialling = await _dialling(values, tell)
    diallers = {member: Dialler(*parse_address(member), dialling) for member in wanted.through}
    members, leader = cycle(wanted.through), ""
    while True:
        member, leader = leader or next(members), ""
        dialler = diallers.setdefault(member, Dialler(*parse_address(member), dialling))
        try:
            joined = await _ask_for_own_place(dialler, wanted, dialling is not None)
        except _NotYet as not_yet:
            problem, leader = str(not_yet), not_yet.leader if not_yet.leader != member else ""
        except Refused as refused:
            problem = str(refused)
        except ProtocolError as error:
            raise ConfigError(f"unexpected answer from {member}: {error}") from None
        except ssl.SSLError as error:
            problem = f"TLS: {explain(error)}"
        except ConnectionRefusedError:
            problem = "nobody listens there"
        except (OSError, TimeoutError) as error:
            problem = str(error) or "no answer"
        else:
            return None if _has_come(wanted, values) else joined
        if _has_come(wanted, values):
            return None
        if problem != told.get(member):
            told[member] = problem
            tell(f"waiting to join through {member}: {problem}")
        await asyncio.sleep(RETRY_S)


def _has_come(wanted: JoinRequest, values: Mapping[str, Any]) -> bool:
    """Return whether a directory that seemed lost has reappeared, as on a disk that was mounted late."""
    return wanted.has_lost and has_journal(values["directory"])


async def _dialling(values: Mapping[str, Any], tell: Callable[[str], None]) -> ssl.SSLContext | None:
    """Return the TLS context, or None without TLS. Wait for certificates that are missing. Raises: ConfigError."""
    ca, cert, key = (values.get(name) for name in ("tls_ca", "tls_cert", "tls_key"))
    if ca is None or cert is None or key is None:
        return None
    problem = ""
    while True:
        try:
            renewed = ReloadingContext(Files(ca, cert, key))
            break
        except BadCertificates as error:
            if not error.may_pass:
                raise ConfigError(f"no TLS: {error}") from None
            if str(error) != problem:
                problem = str(error)
                tell(f"waiting to join: no TLS: {problem}")
        await asyncio.sleep(RETRY_S)

    def present() -> ssl.SSLContext:
        context = renewed()
        context.check_hostname = False  # a node is identified by its node name, not by its host
        return context

    return LiveClient(present)


class _NotYet(Exception):
    """The cluster has no place for this node yet. leader: the address to ask instead, or "" if it is unknown."""

    def __init__(self, reason: str, leader: str) -> None:
        super().__init__(reason)
        self.leader = leader


async def _ask_for_own_place(member: Dialler, wanted: JoinRequest, is_secure: bool) -> Joined:
    """Ask with the listening address, and if no member has that, with the address in the cluster list.

    A founder that has moved is known by the first, and one behind NAT or with a host name by the second. Raises: as
    `_ask`.
    """
    try:
        return await _ask(member, wanted, is_secure)
    except Refused as refused:
        if wanted.founded_at in ("", wanted.address):
            raise
        try:
            return await _ask(member, wanted._replace(address=wanted.founded_at), is_secure)
        except Refused as also_refused:
            raise Refused(f"{refused}; {also_refused}") from None


async def _ask(member: Dialler, wanted: JoinRequest, is_secure: bool) -> Joined:
    """Raises: Refused, ProtocolError; OSError, TimeoutError."""
    question = _JoinConnection(wanted.encode(), is_secure)
    try:
        await member.connect(lambda: question)
        return await member.step("it accepts connections but does not answer", question.joined)
    finally:
        question.abort("answered")


class _JoinConnection(FrameStream):
    """A connection for one join request and its answer."""

    def __init__(self, question: bytes, is_secure: bool) -> None:
        super().__init__(len(question) + ANSWER_BYTES_MAX)
        self.joined: asyncio.Future[Joined] = asyncio.get_running_loop().create_future()
        self._question = question
        self._is_secure = is_secure

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self._is_secure and not names_a_node(transport.get_extra_info("peercert") or {}):
            self._end(Refused("its certificate is not that of a node"))
            return
        self.hello_done(ANSWER_BYTES_MAX)
        self.send(self._question)

    def on_payload(self, payload: bytes) -> None:
        try:
            fields = decode(payload)
            if fields[:2] == (PEER_MAGIC, REJOIN):
                _, _, reason, leader = items(fields, 4)
                raise _NotYet(words(reason), text(leader))
            if fields[:2] != (PEER_MAGIC, JOIN):
                decode_hello(payload)
                raise ProtocolError("unexpected message")
            _, _, node, birth, roll = items(fields, 5)
            settings = json.loads(text(birth))
            if type(settings) is not dict:
                raise ProtocolError("the cluster's settings are not a table")
            self.joined.set_result(Joined(number(node), settings, decode_roll(roll)))
        except (Refused, _NotYet, ProtocolError) as error:
            self._end(error)
        except ValueError as error:
            self._end(ProtocolError(str(error)))

    def on_closed(self, reason: str) -> None:
        self._end(ConnectionError(reason))

    def _end(self, error: Exception) -> None:
        if not self.joined.done():
            self.joined.set_exception(error)

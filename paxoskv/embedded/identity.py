"""Which member of which cluster a directory is, and how an empty directory becomes one.

directory/pledge.json     the cluster that this replica has agreed to found (P59)
directory/founded.json    the same file, once the journal exists
directory/restored.json   the cluster that `paxoskv restore` has made the journal for
directory/joined.json     see `paxoskv.node.process.joining`; it takes precedence
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from paxoskv.embedded.control import Options
from paxoskv.embedded.found_or_join import Outcome
from paxoskv.net.peers.join_request_messages import TOKEN_PREFIX_CHARS
from paxoskv.net.tls.certificate_names import UNKNOWN_NODE
from paxoskv.net.tls.contexts import BadCertificates
from paxoskv.net.wire_error_strings import OTHER_TOKEN
from paxoskv.node.config import NodeConfig, made, settings
from paxoskv.node.members.waits import State, Unready, reminding
from paxoskv.node.peers.roster import read_joined
from paxoskv.node.process.founding_record import RESTORED_NAME, FoundingRecord, read_charter, save_charter
from paxoskv.node.process.join_preflight import check_settings
from paxoskv.node.process.joining import completed, join
from paxoskv.node.process.obsolete_directory import is_obsolete
from paxoskv.node.runtime.certificate_reload import check_certificates
from paxoskv.node.runtime.exits import NOT_YET, QUARANTINED, NodeFailure
from paxoskv.node.settings import ConfigError
from paxoskv.storage.data_directory import sync, usable
from paxoskv.storage.identity import Identity
from paxoskv.storage.journal_creation import create_journal
from paxoskv.storage.lockfile import DirectoryLock
from paxoskv.storage.startup_checks import has_journal

log = logging.getLogger(__name__)

PLEDGE_NAME = "pledge.json"
FOUNDED_NAME = "founded.json"


def former_address(directory: Path) -> str:
    """Return the peer address with which a directory became a member, or "". Raises: ConfigError, NodeFailure."""
    try:
        joined = read_joined(directory)
    except ConfigError as error:  # no argument of `serve` is at fault
        raise NodeFailure(QUARANTINED, str(error)) from None
    if joined is not None:
        return str(completed({"directory": directory}, settings())["listen_peer"])
    charters = (read_charter(directory / name) for name in (FOUNDED_NAME, PLEDGE_NAME, RESTORED_NAME))
    return next((charter.cluster.get(charter.node, "") for charter in charters if charter), "")


def check_surplus(options: Options) -> None:
    """Tell a replica that a shorter list omits from a typo in `me`. Raises: ConfigError, NodeFailure.

    An empty directory cannot show which it is. The cluster decides that, if the deployment says that there is one.
    """
    former = former_address(options.path)
    if former == options.me or (not former and options.cluster_exists):
        return
    hint = 'To shrink with empty directories, pass initial_cluster_state="existing"'
    if former:
        hint = f"The directory became a member as {former}"
    raise ConfigError(
        f"me is {options.me}, which is not in members {options.others}: write it the same way in both. {hint}"
    )


class Replica:
    """The directory of this process. me: its peer address. values: its settings, without those of a `FoundingRecord`.

    on_waiting: called when the settings are checked, and the replica begins to wait for others.
    """

    def __init__(self, options: Options, me: str, values: Mapping[str, Any], on_waiting: Callable[[], None]) -> None:
        self._directory = options.path
        self._may_have_peers = bool(options.me)
        self._may_found = not (options.cluster_exists or options.is_surplus)
        self._is_surplus = options.is_surplus
        self._why_not_joined = "no member has answered"
        self._me = me
        self._values = values
        self._founder = made({**values, **options.as_founder(me)})
        self._others = [address for address in options.members if address != me]
        self._on_waiting = on_waiting

    def config(self) -> NodeConfig:
        """Return the node's configuration, after founding or joining if necessary.

        Raises: ConfigError, NodeFailure, StorageError.
        """
        directory = self._directory
        if self._is_empty() and not (directory / FOUNDED_NAME).exists():
            with DirectoryLock(directory):
                self._found()
        if self._is_empty() or (self._others and is_obsolete(directory)):
            self._join()
        if read_joined(directory) is not None:
            values = {name: value for name, value in self._values.items() if name != "cluster_token"}
            return made(completed(values, settings()))
        if (directory / PLEDGE_NAME).exists() and not (directory / FOUNDED_NAME).exists():
            with usable(directory):
                (directory / PLEDGE_NAME).rename(directory / FOUNDED_NAME)
                sync(directory)
        charter = read_charter(directory / FOUNDED_NAME) or self._restored()
        # Without a charter, `paxoskv node` or a restore has made the journal. The node checks that it fits.
        return self._founder if charter is None else made({**self._values, **msgspec.structs.asdict(charter)})

    def keep(self, config: NodeConfig) -> None:
        """Save the charter of a journal that another command has made, once it has proved to fit."""
        if not config.has_joined and not (self._directory / FOUNDED_NAME).exists():
            save_charter(self._directory / FOUNDED_NAME, config)

    def _restored(self) -> FoundingRecord | None:
        """Return the charter of a restored directory. Raises: ConfigError if it is another replica's; NodeFailure."""
        charter = read_charter(self._directory / RESTORED_NAME)
        if charter and self._may_have_peers and (address := charter.cluster.get(charter.node)) != self._me:
            raise ConfigError(
                f"{self._directory} was restored as node {charter.node} at {address}, but this replica is {self._me}:"
                " correct me, or restore it again with the right --node and --cluster"
            )
        return charter

    def _is_empty(self) -> bool:
        return read_joined(self._directory) is None and not has_journal(self._directory)

    def _with_nonce(self, nonce: str) -> NodeConfig:
        return replace(self._founder, cluster_token=f"{self._founder.cluster_token[:TOKEN_PREFIX_CHARS]}-{nonce}")

    def _pledge(self, nonce: str) -> None:
        save_charter(self._directory / PLEDGE_NAME, self._with_nonce(nonce))

    def _saved_pledge(self) -> str:
        """Return the nonce of the saved pledge, or "" if there is none for the present member list and number."""
        charter, founder = read_charter(self._directory / PLEDGE_NAME), self._founder
        if charter is None or (charter.node, charter.cluster) != (founder.node, founder.cluster):
            return ""
        return charter.cluster_token.rpartition("-")[2]

    def _found(self) -> None:
        """Create the journal, unless it turns out that the cluster exists without this directory."""
        asyncio.run(self._check())
        if not self._may_have_peers:
            if not self._may_found:
                remedy = 'Mount its disk, restore a backup, or pass "new" to begin with an empty store'
                raise NodeFailure(
                    NOT_YET, f'{self._directory} is empty, but initial_cluster_state is "existing". {remedy}'
                )
            self._pledge(secrets.token_hex(16))
        elif asyncio.run(self._decide()) is not Outcome.FOUND:
            return
        if self._is_empty():  # a disk may have been mounted meanwhile
            config = self._with_nonce(self._saved_pledge())
            create_journal(self._directory, Identity.new(config.cluster_id, config.node))
            fields = {"cluster": config.cluster_id, "members": list(config.cluster.values())}
            advice = 'Pass initial_cluster_state="existing" from now on, so that empty directories never found another'
            level = logging.WARNING if self._may_have_peers else logging.INFO
            log.log(level, f"founded a new, empty cluster. {advice}", extra=fields)

    async def _decide(self) -> Outcome | None:
        from paxoskv.embedded.bootstrap_peer_port import FoundingPort  # most starts need none of this

        port = FoundingPort(
            self._founder, lambda nonce: self._with_nonce(nonce).cluster_id, self._saved_pledge(), self._pledge
        )
        if not self._may_found:
            port.forbid_founding()
        if self._others or not self._may_found:
            async with self._probes():
                outcome = await port.decide(self._on_waiting, self._is_empty)
        else:
            outcome = await port.decide(lambda: None, self._is_empty)
        self._others = port.members
        return outcome

    def _join(self) -> None:
        if not self._others:
            raise NodeFailure(
                QUARANTINED,
                f"{self._directory} has lost its journal, and no other member is known. Put the files back, restore a"
                " backup, or remove the directory to begin with an empty store",
            )
        # The cluster sends its own founding list and token. A wildcard in listen_peer would not identify this member.
        values = {name: value for name, value in self._values.items() if name.startswith(("tls_", "rejoin_"))}
        values |= {"directory": self._directory, "listen_peer": self._me, "join": ",".join(self._others)}
        values = {"rejoin": True, "rejoin_delay_s": 0.0, **values}
        token = self._values.get("cluster_token", "")
        join(values, settings(), self._report, self._joining, is_replica=True, token=token, is_surplus=self._is_surplus)

    def _report(self, progress: str) -> None:
        if OTHER_TOKEN not in self._why_not_joined:  # Members that are only silent must not hide that cause.
            self._why_not_joined = progress
        log.warning(progress)

    @asynccontextmanager
    async def _joining(self, _: Mapping[str, Any]) -> AsyncIterator[None]:
        await self._check()
        async with self._probes():
            self._on_waiting()
            with reminding(lambda: Unready(State.SURPLUS if self._is_surplus else State.JOINING, self._why_not_joined)):
                yield

    @asynccontextmanager
    async def _probes(self) -> AsyncIterator[None]:
        from paxoskv.web.health_while_joining import waiting_port

        async with waiting_port(self._values):
            yield

    async def _check(self) -> None:
        """Check the ports and certificates now. After the wait for others, no caller is left to hear of an error."""
        founder = self._founder
        await check_settings({**self._values, "node": founder.node, "cluster": founder.cluster})
        if founder.tls is not None:
            try:
                check_certificates(replace(founder.tls, node=UNKNOWN_NODE))
            except BadCertificates as error:
                raise ConfigError(f"no TLS: {error}") from None

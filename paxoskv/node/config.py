"""The configuration of one node: how it is loaded and checked, and what follows from it."""

from __future__ import annotations

import ipaddress
import json
import re
import ssl
from collections.abc import Iterator, Mapping
from dataclasses import MISSING, dataclass, fields
from difflib import get_close_matches
from hashlib import blake2b
from pathlib import Path
from typing import Any

from paxoskv.internal.command_lines import command_line
from paxoskv.kv.limits import COUNT_MAX, LEASES_DEFAULT, QUOTA_BYTES_MIN, RULES, SESSIONS_DEFAULT, KvLimits
from paxoskv.net.frames import CLIENT_FRAME_BYTES_MAX, PEER_FRAME_BYTES_MAX
from paxoskv.net.tls.contexts import Files
from paxoskv.node.config_fields import ConfigFields
from paxoskv.node.runtime.certificate_reload import TlsSettings
from paxoskv.node.settings import VARIABLE_PREFIX, ConfigError, Setting, parse, parse_address, read_toml
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.quorum import QuorumError, Quorums

__all__ = ["ConfigError", "NodeConfig", "load", "settings"]

CLIENT_PORT_BASE = 7300
HTTP_PORT_BASE = 7500
PORT_OFFSET_MAX = 255
"""A default port is its base plus the node's number. Of a higher number, only the last two digits count."""
NO_HTTP = "none"
_ANY_HOST = ("0.0.0.0", "::")
_MISSPELT_CUTOFF = 0.9
"""Allows a typo of one or two letters. Other programs, such as Kubernetes, also set variables with this prefix."""
ENVELOPE_BYTES_MAX = 1 << 16
"""A generous upper bound on what frame, command and batch headers add to keys and values."""
SMALL_VALUE_BYTES_MAX = 1 << 20
"""The default of `value_bytes_max` if other settings leave no room for more."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig(ConfigFields):
    """The settings of one server, checked and completed. `ConfigFields` lists them.

    Raises: ConfigError, which names the setting and says how to correct it.
    """

    safe_quota_bytes: int = 0
    """The largest quota that the node's memory holds, or 0 if unknown. It is no setting: the process measures it."""

    def __post_init__(self) -> None:
        for name, setting in settings().items():
            if (value := getattr(self, name)) is not None:
                object.__setattr__(self, name, setting.checked(value))
        self._check_membership()
        self._fill_in("listen_client", f"127.0.0.1:{CLIENT_PORT_BASE + self._port_offset}")
        self._fill_in("listen_peer", self.cluster.get(self.node, ""))
        self._fill_in("advertise_client", self.listen_client)
        self._check_tls()
        self._check_addresses()
        self._check_timing()
        self._check_leases()
        self._check_sizes()
        self._check_etcd_version()

    @property
    def has_joined(self) -> bool:
        """Whether this node joined later, as opposed to being a founding member."""
        return bool(self.join)

    @property
    def quorums(self) -> Quorums:
        """The quorums of the founding members."""
        return Quorums.of(self.cluster, self.phase2_quorum)

    @property
    def cluster_settings(self) -> dict[str, Any]:
        """The cluster-wide settings, by key. A member that joins later must use them too."""
        agreed: dict[str, Any] = {
            "cluster": ",".join(f"{node}={address}" for node, address in sorted(self.cluster.items())),
            "cluster_token": self.cluster_token,
            "sessions_max": self.sessions_max,
            "session_idle_s": self.session_idle_s,
            "leases_max": self.leases_max,
            "lease_reads": self.lease_reads,
        }
        if self.phase2_quorum is not None:
            agreed["phase2_quorum"] = self.phase2_quorum
        if self.lease_reads:
            agreed |= {"lease_s": self.lease_s, "clock_drift_max": self.clock_drift_max}
        return agreed

    @property
    def http_address(self) -> str | None:
        """The address of the HTTP port, or None if there is none."""
        if self.listen_http == NO_HTTP:
            return None
        return self.listen_http or f"127.0.0.1:{HTTP_PORT_BASE + self._port_offset}"

    @property
    def etcd_url(self) -> str:
        """The URL at which etcd clients reach this node, or "" if the etcd API is not served."""
        address = self.http_address
        if address is None or self.etcd_api == "off":
            return ""
        host, port = parse_address(address)
        if not is_loopback(host):
            # A port that was opened for metrics alone must not begin to accept writes with an upgrade.
            if self.etcd_api == "auto" and is_loopback(parse_address(self.listen_client).host):
                return ""
            named = (self.advertise_client, address, self.cluster.get(self.node, self.listen_peer))
            public = (one for one in named if not is_loopback(its := parse_address(one).host) and its not in _ANY_HOST)
            address = f"{next(public, self.advertise_client).rpartition(':')[0]}:{port}"
        return f"{'http' if self.tls is None else 'https'}://{self.advertise_http or address}"

    @property
    def kv_limits(self) -> KvLimits:
        """The limits of the state machine."""
        usual = KvLimits()
        raised_bytes = max(self.key_bytes_max - usual.key_bytes_max, 0) + self.value_bytes_max - usual.value_bytes_max
        return KvLimits(
            command_bytes_max=usual.command_bytes_max + max(raised_bytes, 0),  # A put with an option is such a command.
            key_bytes_max=self.key_bytes_max,
            value_bytes_max=self.value_bytes_max,
            batch_commands_max=self.batch_commands_max,
            batch_bytes_max=self.batch_bytes_max,
            sessions_max=self.sessions_max,
            session_idle_ms=round(self.session_idle_s * 1000),
            txn_operations_max=self.txn_operations_max,
            lease_ttl_ms_min=round(self.lease_ttl_s_min * 1000),
            leases_max=self.leases_max,
            history_events_max=self.history_events_max,
            history_bytes_max=self.history_bytes_max,
            quota_bytes=self.quota_bytes or usual.quota_bytes,
            safe_quota_bytes=self.safe_quota_bytes or usual.safe_quota_bytes,
        )

    @property
    def lease(self) -> LeaseTerms:
        """The cluster-wide terms of read leases."""
        return LeaseTerms(self.lease_s, self.clock_drift_max) if self.lease_reads else NO_LEASES

    @property
    def tls(self) -> TlsSettings | None:
        """The node's TLS settings, or None if it does not use TLS."""
        if self.tls_cert is None or self.tls_key is None or self.tls_ca is None:
            return None
        return TlsSettings(
            node=self.node,
            files=Files(self.tls_ca, self.tls_cert, self.tls_key),
            clients_ca=Files(self.tls_client_ca or self.tls_ca, self.tls_cert, self.tls_key),
            clients=ssl.CERT_REQUIRED if self.tls_client_auth == "required" else ssl.CERT_OPTIONAL,
            host=parse_address(self.advertise_client).host,
            revoked_keys=self.tls_revoked_keys,
        )

    @property
    def cluster_id(self) -> str:
        """A hash of everything that all members must agree on, independent of the order of the member list (P34).

        It includes the limits that affect the result of a command, because replicas with different limits would diverge
        (P26). It includes the terms of read leases if these are enabled: a node that waits for less time than the
        leader expects, or than it granted before a restart, would allow stale reads (P24). It does not include routes,
        which are each node's own view of the network.
        """
        limits = self.kv_limits
        agreed: list[Any] = [
            self.cluster_token,
            sorted(self.cluster.items()),
            self.quorums.phase2,
            [getattr(limits, rule) for rule in RULES],
        ]
        if self.lease_reads:
            agreed += [self.lease_s, self.clock_drift_max]
        return blake2b(json.dumps(agreed).encode(), digest_size=16).hexdigest()

    @property
    def _port_offset(self) -> int:
        return self.node if self.node <= PORT_OFFSET_MAX else self.node % 100

    def _fill_in(self, name: str, address: str) -> None:
        if not getattr(self, name):
            object.__setattr__(self, name, address)

    def _check_membership(self) -> None:
        if self.node not in self.cluster and not self.has_joined:
            raise ConfigError(
                f"node {self.node} is not in the cluster list {sorted(self.cluster)}: correct node or cluster"
            )
        if self.node in self.routes:
            raise ConfigError(f"routes names node {self.node}, which is this node itself: name only other members")
        try:
            Quorums.of(self.cluster, self.phase2_quorum)
        except QuorumError as error:
            raise ConfigError(
                f"phase2_quorum {self.phase2_quorum} does not suit {len(self.cluster)} members: {error}. Choose 1 to"
                f" {len(self.cluster)}; an election then needs {len(self.cluster)} + 1 minus that number"
            ) from None

    def _check_tls(self) -> None:
        files = {"tls_cert": self.tls_cert, "tls_key": self.tls_key, "tls_ca": self.tls_ca}
        missing = [name for name, file in files.items() if file is None]
        if missing and (len(missing) < len(files) or self.tls_client_ca is not None):
            raise ConfigError(f"{missing[0]} is not set: TLS needs all of tls_cert, tls_key and tls_ca")
        if missing and self.tls_revoked_keys is not None:
            raise ConfigError("tls_revoked_keys needs TLS: set tls_cert, tls_key and tls_ca, or remove the setting")

    def _check_addresses(self) -> None:
        ports = {"listen_client": self.listen_client, "listen_peer": self.listen_peer}
        if self.listen_http not in ("", NO_HTTP):
            ports["listen_http"] = self.listen_http
        for name, address in ports.items():
            if twin := next((other for other in ports if other < name and ports[other] == address), None):
                raise ConfigError(f"{twin} and {name} are both {address}: give each its own port")
            if self.insecure or is_loopback(parse_address(address).host):
                continue
            if self.tls is None:
                raise ConfigError(
                    f"{name} {address} is reachable from other machines, and there is no TLS: set tls_cert, tls_key"
                    " and tls_ca (`paxoskv certs` creates them), listen on 127.0.0.1, or accept the risk with"
                    " insecure (--insecure)"
                )
            if name != "listen_peer" and self.tls_client_auth == "optional":
                raise ConfigError(
                    f"{name} {address} is reachable from other machines, and tls_client_auth optional lets anyone"
                    " connect: make it required, listen on 127.0.0.1, or accept the risk with insecure (--insecure)"
                )
        for name, address in (("advertise_client", self.advertise_client), ("advertise_http", self.advertise_http)):
            if address and parse_address(address).host in _ANY_HOST:
                raise ConfigError(f"{name} {address} means every address: name one that clients can reach")

    def _check_timing(self) -> None:
        if self.election_timeout_s < 4 * self.heartbeat_s:
            raise ConfigError(
                f"election_timeout_s {self.election_timeout_s:g} is less than 4 times heartbeat_s "
                f"{self.heartbeat_s:g}: one lost heartbeat could depose a leader. Raise the one or lower the other"
            )

    def _check_leases(self) -> None:
        """Check that a lease is renewed before it expires, and expires before an election would start (P24)."""
        if self.lease_reads and not 2 * self.heartbeat_s <= self.lease_s <= self.election_timeout_s:
            raise ConfigError(
                f"lease_s {self.lease_s:g} is not between 2 times heartbeat_s {self.heartbeat_s:g} and "
                f"election_timeout_s {self.election_timeout_s:g}: it would run out between heartbeats, or delay "
                "elections"
            )

    def _check_etcd_version(self) -> None:
        """Clients parse all three numbers. A version from 3.7 on would promise them the method RangeStream."""
        if not re.fullmatch(r"3\.[56]\.(0|[1-9][0-9]{0,2})", self.etcd_version):
            raise ConfigError(
                f"etcd_version {self.etcd_version!r} is not a version of etcd 3.5 or 3.6: give all three numbers, as in"
                " 3.6.14"
            )

    def _check_sizes(self) -> None:
        if 0 < self.quota_bytes < QUOTA_BYTES_MIN:
            raise ConfigError(f"quota_bytes {self.quota_bytes} is too small: give at least {QUOTA_BYTES_MIN} bytes")
        command_bytes_max = self.key_bytes_max + self.value_bytes_max + ENVELOPE_BYTES_MAX
        if command_bytes_max > CLIENT_FRAME_BYTES_MAX:
            raise ConfigError(
                f"key_bytes_max {self.key_bytes_max} and value_bytes_max {self.value_bytes_max} do not fit in one "
                f"frame: together they may be {CLIENT_FRAME_BYTES_MAX - ENVELOPE_BYTES_MAX} bytes"
            )
        if self.batch_bytes_max + command_bytes_max > PEER_FRAME_BYTES_MAX:
            raise ConfigError(
                f"batch_bytes_max {self.batch_bytes_max} does not fit in a frame between nodes: with these keys and "
                f"values it may be {PEER_FRAME_BYTES_MAX - command_bytes_max} (P32)"
            )
        if self.bytes_in_flight_max < command_bytes_max:
            raise ConfigError(
                f"bytes_in_flight_max {self.bytes_in_flight_max} is less than one large write: give it at least "
                f"{command_bytes_max}"
            )


def settings() -> dict[str, Setting]:
    """Return all settings by the name of their field in `NodeConfig`."""
    return {item.name: item.metadata["setting"] for item in fields(ConfigFields)}


def load(flags: Mapping[str, str | bool | None], environ: Mapping[str, str], file: Path | None = None) -> NodeConfig:
    """Return the configuration. Flags override the environment, which overrides the file. Raises: ConfigError."""
    return made(given(flags, environ, file), file)


def given(
    flags: Mapping[str, str | bool | None], environ: Mapping[str, str], file: Path | None = None
) -> dict[str, Any]:
    """Return the settings that were given, by the name of their field.

    flags: by key (`Setting.key`); None, or False for a switch, means not given.
    file: TOML with the same keys; nothing else may be in it.
    Raises: ConfigError, naming the setting, where it was given, and what to write instead.
    """
    from_file = {} if file is None else read_toml(file, settings().values())
    values: dict[str, Any] = {}
    for name, setting in settings().items():
        given = flags.get(setting.key)
        if given is not None and given is not False:
            values[name] = given if given is True else parse(setting.flag, setting, given)
        elif setting.variable in environ:
            values[name] = parse(setting.variable, setting, environ[setting.variable])
        elif setting.key in from_file:
            values[name] = from_file[setting.key]
    return values


def made(values: Mapping[str, Any], file: Path | None = None) -> NodeConfig:
    """Return the configuration with these values. file: is named in errors. Raises: ConfigError."""
    _require(values)
    try:
        return NodeConfig(**values)
    except ConfigError as error:
        if "value_bytes_max" not in values:
            return made({**values, "value_bytes_max": SMALL_VALUE_BYTES_MAX}, file)
        raise ConfigError(f"{error} (read from {file})" if file else str(error)) from None


def misspelt(environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each variable whose name is close to that of a setting, and would be silently ignored."""
    known = {setting.variable for setting in settings().values()}
    for name in sorted(environ.keys() - known):
        if name.startswith(VARIABLE_PREFIX) and (meant := get_close_matches(name, known, 1, _MISSPELT_CUTOFF)):
            yield f"{name} is ignored: the setting is called {meant[0]}"


def unset_limits(values: Mapping[str, Any]) -> Iterator[str]:
    """Yield a warning for each limit whose value means "not set".

    values: what the operator has given, without the settings that a joining node inherits.
    """
    for name, default in ("leases_max", LEASES_DEFAULT), ("sessions_max", SESSIONS_DEFAULT):
        if values.get(name) == default:
            yield (
                f'{name} = {default} means "not set", so the cluster raises the limit to {COUNT_MAX:,}. Remove the'
                f" setting. To get this limit, run `{command_line('paxoskv limit set', name, default)}`"
            )


def _require(values: Mapping[str, Any]) -> None:
    """Raises: ConfigError if a setting without a default is missing."""
    for item in fields(ConfigFields):
        setting: Setting = item.metadata["setting"]
        if item.default is MISSING and item.default_factory is MISSING and item.name not in values:
            raise ConfigError(
                f"{setting.key} is not set: give {setting.flag}, {setting.variable}, or {setting.key} in the file "
                f"named by --config ({setting.help})"
            )


def is_loopback(host: str) -> bool:
    """Return whether a host name or address is reachable only from this machine."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"

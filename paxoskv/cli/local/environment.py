"""Node settings in the environment of `paxoskv cluster`. They apply only when a cluster is created."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from paxoskv.cli.common.failures import UsageFailure
from paxoskv.environment.choices import HOST
from paxoskv.node.config import NO_HTTP, ConfigError, NodeConfig, load, misspelt, settings
from paxoskv.node.settings import Setting

_DECIDED = (
    "node",
    "dir",
    "cluster",
    "cluster_token",
    "join",
    "routes",
    "listen_client",
    "listen_peer",
    "advertise_client",
    "insecure",
    "tls_cert",
    "tls_key",
    "tls_ca",
    "tls_client_ca",
    "tls_client_auth",
    "bootstrap",
)
"""What a local cluster decides for each of its nodes."""


def initial_settings(environ: Mapping[str, str], nodes: int) -> dict[str, Any]:
    """Return the settings in the environment for a new cluster of `nodes` nodes, by key.

    Raises: Failure if a setting is invalid, or conflicts with another.
    """
    wanted = {name: setting for name, setting in _given(environ).items() if not _is_decided(setting, environ)}
    variables = {setting.variable: environ[setting.variable] for setting in wanted.values()}
    members = ",".join(f"{node}={HOST}:{node}" for node in range(1, nodes + 1))
    try:
        config = load({"node": "1", "dir": ".", "cluster": members}, variables)
    except ConfigError as error:
        raise UsageFailure(str(error)) from None
    return {setting.key: getattr(config, name) for name, setting in wanted.items()}


def ignored(environ: Mapping[str, str], directory: Path, configs: Collection[NodeConfig]) -> Iterator[str]:
    """Yield a line for each setting in the environment that nodes of the cluster in `directory` do not follow."""
    yield from misspelt(environ)
    for name, setting in _given(environ).items():
        if _is_decided(setting, environ):
            yield f"{setting.variable} is ignored: `paxoskv cluster` decides {setting.key} for each of its nodes"
        elif not all(_follows(config, name, setting, environ) for config in configs):
            yield (
                f"{setting.variable} is ignored: the environment is read only when a cluster is created. To change"
                f" {setting.key}, edit {directory}/node*.toml. Settings that all nodes must share cannot be changed"
            )


def _given(environ: Mapping[str, str]) -> dict[str, Setting]:
    """Return the settings that the environment names, by the name of their field."""
    return {name: setting for name, setting in settings().items() if setting.variable in environ}


def _is_decided(setting: Setting, environ: Mapping[str, str]) -> bool:
    """Whether `paxoskv cluster` decides this setting. Nodes cannot share an HTTP address, but can all have none."""
    return setting.key in _DECIDED or (setting.key == "listen_http" and environ[setting.variable] != NO_HTTP)


def _follows(config: NodeConfig, name: str, setting: Setting, environ: Mapping[str, str]) -> bool:
    try:
        return bool(getattr(config, name) == setting.from_text(environ[setting.variable]))
    except ConfigError:
        return False

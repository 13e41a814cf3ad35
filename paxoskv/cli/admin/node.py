"""`node`: one server in this process."""

from __future__ import annotations

import os
import re
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import MISSING
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from paxoskv import node
from paxoskv.cli.common.failures import Failure, UsageFailure
from paxoskv.cli.common.output import print_message
from paxoskv.cli.common.stray_env_characters import check_variables
from paxoskv.node.config import ConfigError, NodeConfig, given, made, misspelt, settings, unset_limits
from paxoskv.node.process.join_preflight import check_settings, wait_for_certificates
from paxoskv.node.process.joining import join, must_rejoin
from paxoskv.node.process.systemd_notify import announced
from paxoskv.node.runtime.exits import QUARANTINED, NodeFailure, as_failure
from paxoskv.node.settings import Setting
from paxoskv.storage.data_directory import directory_id
from paxoskv.storage.errors import StorageError
lazy from paxoskv.web import http_port
lazy from paxoskv.web.health_while_joining import waiting_port

if TYPE_CHECKING:
    from paxoskv.node.server import ExtraPort


_GROUPS = {
    "node": "The node and its cluster",
    "listen_client": "Addresses",
    "insecure": "TLS",
    "phase2_quorum": "Elections and replication",
    "key_bytes_max": "Limits",
    "ballast_bytes": "Disk",
    "log_level": "Logging",
}
"""The sections of the help, by the setting with which each begins."""
_PLACEHOLDERS = {
    "cluster|routes": "N=HOST:PORT,...",
    "join": "HOST:PORT,...",
    "(listen|advertise)_.*": "HOST:PORT",
    "http_hosts": "HOST,...",
    ".*bytes.*": "BYTES",
}
"""What stands for the value of a flag, by a pattern for its key. For other flags, the kind of the value decides."""


class _GroupedCommand(click.Command):
    """A command whose help lists the flags in sections."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        title = "Options"
        sections: dict[str, list[tuple[str, str]]] = {}
        for option in sorted(self.get_params(ctx), key=lambda option: not {"--config", "--help"} & set(option.opts)):
            title = _GROUPS.get(option.name or "", title)
            sections.setdefault(title, []).extend(filter(None, [option.get_help_record(ctx)]))
        for title, records in sections.items():
            with formatter.section(title):
                formatter.write_dl(records)


def _placeholder(setting: Setting) -> str:
    by_key = (word for pattern, word in _PLACEHOLDERS.items() if re.fullmatch(pattern, setting.key))
    by_kind = {int: "N", Path: "PATH", float: "SECONDS" if setting.is_time else "FRACTION", str: "TEXT"}
    return next(by_key, None) or "|".join(setting.choices) or by_kind[setting.kind]


def _setting_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add one option per setting, named after it. Their texts are parsed by the setting itself."""
    for name, setting in reversed(settings().items()):
        default = NodeConfig.__dataclass_fields__[name].default
        known = "" if default in (MISSING, None, "", False) else f"default: {default}"
        notes = "; ".join(filter(None, (setting.bounds, known)))
        text = setting.help[0].upper() + setting.help[1:] + (f" ({notes})." if notes else ".")
        if setting.kind is bool:
            option = click.option(setting.flag, setting.key, is_flag=True, help=text)
        else:
            option = click.option(setting.flag, setting.key, metavar=_placeholder(setting), help=text)
        command = option(command)
    return command


@click.command("node", cls=_GroupedCommand)
@click.option("--config", "file", type=click.Path(path_type=Path), help="TOML file with settings.")
@_setting_options
def node_command(file: Path | None, **flags: str | bool | None) -> int:
    """Run one server until SIGTERM or Ctrl-C.

    These three nodes form a cluster on one machine. Omit --bootstrap when you start them again.

    \b
      members=1=127.0.0.1:7401,2=127.0.0.1:7402,3=127.0.0.1:7403
      paxoskv node --node 1 --dir node1 --cluster $members --bootstrap &
      paxoskv node --node 2 --dir node2 --cluster $members --bootstrap &
      paxoskv node --node 3 --dir node3 --cluster $members --bootstrap &

    Every setting can be a flag, an environment variable (PAXOSKV_NODE, PAXOSKV_DIR, ...) or a key in the file (node,
    dir, ...). Flags override the environment, which overrides the file. In flags and variables, SECONDS can also be a
    time such as 500ms, 5s, 2m or 1h.
    """
    values: dict[str, Any] = {}
    try:
        with _as_failures():
            values = given(flags, os.environ, file)
    finally:  # a stray character explains an invalid setting best
        check_variables(os.environ, values.get("directory"))
    for line in (*misspelt(os.environ), *unset_limits(values)):
        print_message(f"warning: {line}")
    while True:
        with _as_failures():
            config = made(join(values, settings(), print_message, _waiting), file)
        if not config.directory.is_absolute():
            Path.cwd()  # If that was deleted, the error says so. The node would blame its disk.
        if config.insecure:
            print_message(_warning(config))
        started_on = directory_id(config.directory)
        code = node.run(config, _extra_ports(config))
        if code != QUARANTINED or not config.rejoin:
            return code
        was_exchanged = started_on not in (None, directory_id(config.directory))  # as by a disk that is mounted late
        if not was_exchanged and not must_rejoin(values):
            return code
        values.pop("bootstrap", None)  # whatever is in the directory now, this cluster has been founded
        print_message("starting again, because rejoin is set")


@contextmanager
def _as_failures() -> Iterator[None]:
    """Translate the errors of a node that has not started yet."""
    try:
        yield
    except ConfigError as error:
        raise UsageFailure(str(error)) from None
    except StorageError as error:
        raise Failure(as_failure(error).code, "storage", str(error)) from None
    except NodeFailure as failure:
        raise Failure(failure.code, "usage", str(failure)) from None


@asynccontextmanager
async def _waiting(values: Mapping[str, Any]) -> AsyncIterator[None]:
    """Check that the node could start, and answer probes on its HTTP port while it waits to join."""
    await check_settings(values)
    async with waiting_port(values):
        await wait_for_certificates(values, print_message)
        yield


def _extra_ports(config: NodeConfig) -> list[ExtraPort]:
    """Return the node's additional ports. The HTTP code is imported only if that port is enabled."""
    if config.http_address is None:
        return [announced]
    return [http_port, announced]


def _warning(config: NodeConfig) -> str:
    if config.tls is not None:
        return (
            f"warning: insecure is set: anyone who can reach {config.listen_client} can read and change all"
            " keys if tls_client_auth is optional and permissions are not enforced"
        )
    return (
        f"warning: node {config.node} listens on {config.listen_client} and {config.listen_peer} without TLS"
        " or passwords, because insecure is set: anyone who can reach these ports can read and change everything"
    )

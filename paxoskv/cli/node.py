"""`node`: one server in this process."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import MISSING
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from paxoskv import node
from paxoskv.cli.failures import Failure, UsageFailure
from paxoskv.cli.output import print_message
from paxoskv.node.config import ConfigError, NodeConfig, given, made, misspelt, settings
from paxoskv.node.exits import NodeFailure, as_failure
from paxoskv.node.joining import join
from paxoskv.node.service_manager import announced
from paxoskv.storage.errors import StorageError

if TYPE_CHECKING:
    from paxoskv.node.server import Door


def _setting_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add one option per setting, named after it. Their texts are parsed by the setting itself."""
    for name, setting in reversed(settings().items()):
        default = NodeConfig.__dataclass_fields__[name].default
        known = "" if default in (MISSING, None, "", False) else f" (default: {default})"
        text = f"{setting.help[0].upper()}{setting.help[1:]}: {setting.expected()}{known}."
        if setting.kind is bool:
            option = click.option(setting.flag, setting.key, is_flag=True, help=text)
        else:
            option = click.option(setting.flag, setting.key, metavar="X", help=text)
        command = option(command)
    return command


@click.command("node")
@click.option("--config", "file", type=click.Path(path_type=Path), help="TOML file with settings.")
@_setting_options
def node_command(file: Path | None, **flags: str | bool | None) -> int:
    """Run one server until SIGTERM or Ctrl-C.

    Every setting can be a flag, an environment variable (PAXOSKV_NODE, PAXOSKV_DIR, ...) or a key in the file (node,
    dir, ...). Flags override the environment, which overrides the file.
    """
    try:
        values = join(given(flags, os.environ, file), settings(), print_message, _waiting)
        config = made(values, file)
    except ConfigError as error:
        raise UsageFailure(str(error)) from None
    except StorageError as error:
        raise Failure(as_failure(error).code, "storage", str(error)) from None
    except NodeFailure as failure:
        raise Failure(failure.code, "usage", str(failure)) from None
    for line in misspelt(os.environ):
        print_message(f"warning: {line}")
    if config.insecure:
        print_message(_warning(config))
    return node.run(config, _doors(config))


def _waiting(values: Mapping[str, Any]) -> AbstractAsyncContextManager[None]:
    """Return the HTTP port that answers probes while the node waits to join."""
    from paxoskv.web.joining import waiting_port

    return waiting_port(values)


def _doors(config: NodeConfig) -> list[Door]:
    """Return the node's additional ports. The HTTP code is imported only if that port is enabled."""
    if config.http_address is None:
        return [announced]
    from paxoskv.web import http_port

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

"""Queries the status of all nodes. For a local cluster it also checks their processes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import click

from paxoskv.cli.access import Access
from paxoskv.cli.failures import Failure
from paxoskv.cli.local import choices, layout as files
from paxoskv.cli.local.layout import Layout
from paxoskv.cli.local.processes import with_processes
from paxoskv.cli.options import ClientOptions
from paxoskv.client import survey
from paxoskv.client.arguments import parse_endpoints
from paxoskv.client.survey import Survey


def directory_option(command: Callable[..., int]) -> Callable[..., int]:
    """Add `--dir`."""
    return click.option(
        "--dir",
        "directory",
        type=click.Path(file_okay=False, path_type=Path),
        help="Use the local cluster in this directory instead of --endpoints.",
    )(command)


class Place(NamedTuple):
    """Where to look. layout: the files of the cluster, if it is one of this machine."""

    endpoints: list[str]
    access: Access
    layout: Layout | None

    def look(self, timeout_s: float) -> Survey:
        """Ask the nodes."""
        picture = look(self.endpoints, timeout_s, self.access)
        return picture if self.layout is None else with_processes(self.layout, picture)


def look(endpoints: Sequence[str], timeout_s: float, access: Access) -> Survey:
    """Ask the nodes at the endpoints, and the members that are not among them."""
    return asyncio.run(survey.look(endpoints, timeout_s, **access.tls()))


def place(client: ClientOptions, directory: Path | None) -> Place:
    """Return where the nodes are. Raises: Failure."""
    if directory is not None:
        layout = files.read(directory)
        return Place(layout.endpoints, layout.access, layout)
    endpoints = [str(endpoint) for endpoint in parse_endpoints(client.endpoints)]
    return Place(endpoints, client.access, _local(endpoints))


def _local(endpoints: list[str]) -> Layout | None:
    """Return the cluster in the default directory if it is the one that is asked."""
    with suppress(Failure):  # a damaged file there must not affect commands for other clusters
        found = choices.read(choices.DEFAULT_DIRECTORY)
        if found is not None and found.endpoints == endpoints:
            return Layout(Path(choices.DEFAULT_DIRECTORY), found)
    return None

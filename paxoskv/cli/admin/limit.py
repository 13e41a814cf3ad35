"""`limit`: show and change the limits on counts."""

from __future__ import annotations

from typing import get_args

import click
from msgspec.structs import asdict

from paxoskv.cli.common.failures import DONE, UNAVAILABLE, Failure
from paxoskv.cli.common.hints import HelpfulGroup
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_result, table
from paxoskv.cli.common.runner import perform
from paxoskv.cli.diagnose.surveys import remote_target
from paxoskv.client.admin import advice
from paxoskv.client.transport import answers
from paxoskv.kv import commands
from paxoskv.kv.limits import COUNT_MAX, Settable


@click.group("limit", cls=HelpfulGroup, short_help="Show and raise the limits on leases and sessions.")
def limit_command() -> None:
    """Show the limits on counts, and change those of the whole cluster. `paxoskv docs limits` lists all limits."""


@limit_command.command("list")
@client_options()
def list_command(client: ClientOptions) -> int:
    """Print each limit and its use.

    A limit with a NODE is a setting of each node. It is shown for the node that is nearest to it.
    """
    found = advice.limits(remote_target(client).survey(client.timeout_s))
    if not found:
        raise Failure(UNAVAILABLE, "unavailable", "no node has reported its limits: run `paxoskv doctor` to see why")
    rows = [(one.name, f"{one.used:,}", f"{one.limit:,}", str(one.node or "")) for one in found]
    print_result(
        client.as_json, {"limits": list(map(asdict, found))}, table([("NAME", "USED", "LIMIT", "NODE"), *rows])
    )
    return DONE


@limit_command.command("set", short_help="Change a limit of the whole cluster.")
@click.argument("name", type=click.Choice(get_args(Settable)))
@click.argument("number", type=click.IntRange(1, COUNT_MAX))
@client_options()
def set_command(client: ClientOptions, name: str, number: int) -> int:
    """Change a limit of the whole cluster to NUMBER, while it runs.

    Leave the setting of that name in the nodes' configuration as it is: it only gives the first value. Leases and
    sessions above a lowered limit stay. In an upgraded cluster, this closes the way back to the previous release.
    """
    _, (_, revision, slot, *_) = perform(
        client, lambda kv: kv._write(answers.write_answer, commands.set_limit, name, number)
    )
    print_result(
        client.as_json, {"name": name, "limit": number, "revision": revision, "slot": slot}, f"{name} is now {number:,}"
    )
    return DONE

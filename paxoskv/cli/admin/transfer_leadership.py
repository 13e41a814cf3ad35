"""`transfer`: transfer leadership to another node."""

from __future__ import annotations

import click

from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_result


@click.command("transfer")
@click.argument("node", type=click.IntRange(min=1))
@client_options()
def transfer_command(client: ClientOptions, node: int) -> int:
    """Transfer leadership to NODE, for example before maintenance on the leader's machine.

    Clients see only a slightly slower write. If NODE cannot take over, the current leader continues, and the command
    prints the reason and exits with code 3. A leader that gets SIGTERM transfers leadership automatically.
    """
    result = perform(client, lambda kv: kv.transfer(node))
    print_result(
        client.as_json, {"leader": result.leader, "ballot": list(result.ballot)}, f"node {result.leader} leads"
    )
    return DONE

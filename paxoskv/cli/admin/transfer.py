"""`transfer`: transfer leadership to another node."""

from __future__ import annotations

import click

from paxoskv.cli.common.failures import DONE
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_result
from paxoskv.cli.common.runner import perform
from paxoskv.client import Client, TransferResult
from paxoskv.client.admin.outcomes import cause_of
from paxoskv.errors import Overloaded, Unavailable


@click.command("transfer")
@click.argument("node", type=click.IntRange(min=1))
@client_options()
def transfer_command(client: ClientOptions, node: int) -> int:
    """Transfer leadership to NODE, for example before maintenance on the leader's machine.

    Clients see only a slightly slower write. If NODE cannot take over, the current leader continues, and the command
    prints the reason and exits with code 3. A leader that gets SIGTERM transfers leadership automatically.
    """
    result = perform(client, lambda kv: _transfer(kv, node))
    print_result(
        client.as_json, {"leader": result.leader, "ballot": list(result.ballot)}, f"node {result.leader} leads"
    )
    return DONE


async def _transfer(kv: Client, node: int) -> TransferResult:
    try:
        return await kv.transfer(node)
    except (Unavailable, Overloaded) as error:  # The node may have taken over, and only the answer was lost.
        error.args = (f"{cause_of(error)}. `paxoskv status` shows which node leads",)
        raise

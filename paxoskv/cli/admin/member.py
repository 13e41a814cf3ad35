"""`member`: list and change the members of a running cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import click

from paxoskv.aio import Client
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE
from paxoskv.cli.common.member_change_waits import PATIENCE_S, adding, change, promote
from paxoskv.cli.common.options import ClientOptions, Seconds, client_options
from paxoskv.cli.common.output import print_document, table
from paxoskv.cli.common.typo_suggestions import HelpfulGroup
from paxoskv.cli.diagnose.status_queries import remote_target
from paxoskv.client.admin import members
from paxoskv.client.admin.members import ADD, MOVE, PROMOTE, QUORUM, REMOVE, Member, Membership
from paxoskv.errors import Unavailable
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.net.addresses import split_address

_wait_option = click.option(
    "--wait",
    "patience_s",
    type=Seconds(0, 1e9),
    default=PATIENCE_S,
    help=f"Give up if the new node makes no progress for SECONDS (default: {PATIENCE_S:g}).",
)
_dry_run = click.option("--dry-run", is_flag=True, help="Show the result without changing anything.")


class NamedAddress(click.ParamType[tuple[int, str]]):
    """`HOST:PORT`, or `N=HOST:PORT`. must_name: whether the number is needed; without one it is 0."""

    name = "address"

    def __init__(self, must_name: bool = False) -> None:
        self._must_name = must_name

    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> tuple[int, str]:
        node, equals, address = value.rpartition("=")
        is_number = node.isascii() and node.isdigit() and 0 < len(node) < 10 and int(node) > 0
        if (equals or self._must_name) and not is_number:
            self.fail(f"{value!r} does not start with a node number, as in 4=127.0.0.1:7404.")
        if split_address(address) is None:
            self.fail(f"{address!r} is not HOST:PORT, as in 127.0.0.1:7404 or [::1]:7404.")
        return int(node or 0), address


@click.group("member", cls=HelpfulGroup, short_help="List and change the cluster's members.")
def member_command() -> None:
    """List and change the members of a running cluster.

    Add a new node by its peer address, and start it with an empty directory: `paxoskv node --join MEMBER --listen-peer
    ADDRESS --dir DIR`. MEMBER is the peer address of any running member.
    """


@member_command.command("list", short_help="Show all members.")
@client_options()
def list_command(client: ClientOptions) -> int:
    """Show all members. Voters form quorums. Learners only replicate data and serve reads."""
    return _print(client, perform(client, members.known))


@member_command.command("add", short_help="Add a node.")
@click.argument("address", type=NamedAddress(), metavar="[N=]HOST:PORT")
@click.option("--learner", "is_learner", is_flag=True, help="Add a learner, which replicates data but does not vote.")
@_wait_option
@_dry_run
@client_options()
def add_command(
    client: ClientOptions, address: tuple[int, str], is_learner: bool, patience_s: float, dry_run: bool
) -> int:
    """Add the node with the peer address HOST:PORT. It becomes a voter when it has caught up.

    It gets the next unused number unless you give N. Numbers are never reused.
    """
    return _run(
        client, dry_run, lambda kv: _add_member(client, kv, address, patience_s, dry_run, is_learner=is_learner)
    )


@member_command.command("promote", short_help="Make a learner a voter.")
@click.argument("node", type=click.IntRange(min=1))
@_dry_run
@client_options()
def promote_command(client: ClientOptions, node: int, dry_run: bool) -> int:
    """Make the learner NODE a voter."""
    return _run(client, dry_run, lambda kv: change(kv, PROMOTE, node, dry_run=dry_run))


@member_command.command("remove", short_help="Remove a node.")
@click.argument("node", type=click.IntRange(min=1))
@_dry_run
@client_options()
def remove_command(client: ClientOptions, node: int, dry_run: bool) -> int:
    """Remove NODE permanently. It exits when the cluster no longer needs it, and you can then delete its directory."""
    return _run(client, dry_run, lambda kv: change(kv, REMOVE, node, dry_run=dry_run))


@member_command.command("replace", short_help="Replace a node with a new one.")
@click.argument("old", type=click.IntRange(min=1))
@click.argument("address", type=NamedAddress(), metavar="[NEW=]HOST:PORT")
@_wait_option
@_dry_run
@client_options()
def replace_command(client: ClientOptions, old: int, address: tuple[int, str], patience_s: float, dry_run: bool) -> int:
    """Add a node at HOST:PORT, which atomically replaces OLD when it has caught up.

    If OLD is dead or has lost its directory, the new node may use the same address. If OLD comes back there before the
    new node has caught up, the replacement is cancelled: the cluster keeps OLD and removes the new node.
    """
    return _run(client, dry_run, lambda kv: _add_member(client, kv, address, patience_s, dry_run, old=old))


@member_command.command("move", short_help="Change a node's peer address.")
@click.argument("address", type=NamedAddress(must_name=True), metavar="N=HOST:PORT")
@_dry_run
@client_options()
def move_command(client: ClientOptions, address: tuple[int, str], dry_run: bool) -> int:
    """Change the peer address of node N to HOST:PORT."""
    return _run(client, dry_run, lambda kv: change(kv, MOVE, *address, dry_run=dry_run))


@member_command.command("quorum", short_help="Change how many votes choose a value.")
@click.argument("votes", type=click.IntRange(min=0))
@_dry_run
@client_options()
def quorum_command(client: ClientOptions, votes: int, dry_run: bool) -> int:
    """Set the number of votes that choose a value, or 0 for a majority. Fewer votes need a larger election quorum."""
    return _run(client, dry_run, lambda kv: change(kv, QUORUM, votes, dry_run=dry_run))


@member_command.command("explain", short_help="Show what a node refused recently, and why.")
@click.argument("node", type=click.IntRange(min=1))
@client_options()
def explain_command(client: ClientOptions, node: int) -> int:
    """Show why NODE did not vote, did not let another node lead, or did not become leader.

    This lists the latest case of each kind. `paxoskv node --log-level debug` logs every case.
    """
    rows = remote_target(client).survey(client.timeout_s).rows
    row = next((row for row in rows if row["node"] == node), None)
    if row is None:
        silent = [f"{row['endpoint']}: {row['error']}" for row in rows if row["node"] is None]
        if silent:
            raise Unavailable(f"node {node} did not answer; {'; '.join(silent)}")
        raise click.UsageError(advice("No member has the number {}. `paxoskv member list` shows all.", node))
    if "reasons" not in row:
        what = "its version does not record them" if row["healthy"] else row["error"]
        raise Unavailable(f"node {node} cannot report its reasons: {what}")
    if client.as_json:
        print_document({"node": node, "reasons": row["reasons"]})
    elif not row["reasons"]:
        click.echo(f"node {node} has refused nothing since it was started")
    else:
        cells = [[f"{one['ago_s']:.0f} s", str(one["count"]), one["reason"], one["about"]] for one in row["reasons"]]
        click.echo(table([["AGO", "TIMES", "REASON", "LATEST CASE"], *cells]))
    return DONE


def _run(client: ClientOptions, dry_run: bool, work: Callable[[Client], Awaitable[Membership]]) -> int:
    found = perform(client, work)
    if dry_run and not client.as_json:
        click.echo("Nothing was changed. Without --dry-run these would be the members:")
    return _print(client, found, {"dry_run": dry_run})


async def _add_member(
    client: ClientOptions,
    kv: Client,
    address: tuple[int, str],
    patience_s: float,
    dry_run: bool,
    *,
    old: int = 0,
    is_learner: bool = False,
) -> Membership:
    """Add a node, and promote it when it has caught up. old: the node that it replaces, or 0."""
    found = await members.change(kv, ADD, *address, old, is_rehearsal=dry_run)
    if dry_run or is_learner:
        return found
    newcomer = found.member(found.node)
    assert newcomer is not None, f"node {found.node} is no member though it was added"
    if newcomer.behind is None and not client.as_json:
        start = _how_to_start(found, newcomer)
        click.echo(f"waiting for node {found.node}. If it is not running yet: {start}", err=True)
    with adding(found.node, command_line("paxoskv member remove", found.node)):
        return await promote(kv, found.node, old, patience_s)


def _how_to_start(found: Membership, newcomer: Member) -> str:
    voters = [member for member in found.members if member.part == "voter"]
    other = next((member for member in voters if member.behind is not None), voters[0])  # the first voter may be dead
    return command_line("paxoskv node", join=other.address, listen_peer=newcomer.address, dir="DIR")


def _print(client: ClientOptions, found: Membership, more: Mapping[str, bool] | None = None) -> int:
    if client.as_json:
        rows = [member._asdict() for member in found.members]
        settled = {"phase2_quorum": found.phase2_quorum, "settled": found.has_settled}
        print_document({"node": found.node or None, **settled, **(more or {}), "members": rows})
        return DONE
    cells = [
        [str(one.node), one.part, one.address, one.endpoint or "-", "-" if one.behind is None else str(one.behind)]
        for one in found.members
    ]
    click.echo(table([["NODE", "PART", "PEERS", "CLIENTS", "BEHIND"], *cells]))
    click.echo(f"{found.phase2_quorum} votes choose a value")
    return DONE

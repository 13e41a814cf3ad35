"""`upgrade`: finish a rolling upgrade."""

from __future__ import annotations

import click

from paxoskv.aio import Client
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_message, print_result
from paxoskv.cli.common.typo_suggestions import HelpfulGroup
from paxoskv.client.admin.upgrade import Releases, finish, releases
from paxoskv.diagnosis.suggested_commands import named


@click.group("upgrade", cls=HelpfulGroup, short_help="Finish an upgrade of the cluster.")
def upgrade_command() -> None:
    """Finish an upgrade of the cluster. `paxoskv docs operations` describes all steps."""


@upgrade_command.command("finish", short_help="Turn on the new release's behavior, and rule out a rollback.")
@click.option("--dry-run", is_flag=True, help="Check that all members are upgraded, without changing anything.")
@client_options()
def finish_command(client: ClientOptions, dry_run: bool) -> int:
    """Turn on the new release's behavior. After that, no node can be downgraded to a release that lacks it.

    Run it when all members are upgraded, and you are satisfied with the release. If a member is not upgraded, the
    command names it and exits with code 3. Running it again has no effect.

    The result names the newest release among the members that answer. A warning names the members that do not.
    """

    async def run(kv: Client) -> tuple[Releases, bool]:
        found = await releases(kv)
        if found.silent:
            print_message(
                f"warning: {named(found.silent)} could not be asked, and may run a newer release than the others. If"
                " so, repeat this command when all members answer"
            )
        return found, await finish(kv, client.timeout_s, is_rehearsal=dry_run, found=found)

    found, was_finished = perform(client, run)
    release = f"release {found.newest}" if found.newest else "the release of the node that has answered"
    if was_finished:
        text = f"the cluster has all features of {release}: there is nothing to finish"
    elif dry_run:
        text = (
            f"all members are upgraded: without --dry-run, this turns on the features of {release} that older releases"
            " lack"
        )
    else:
        text = (
            "the upgrade is finished, and a rollback to a release without its features is no longer possible. The"
            f" cluster has all features of {release}"
        )
    is_changed = not was_finished and not dry_run
    document = {"finished": was_finished or is_changed, "changed": is_changed, "dry_run": dry_run}
    print_result(client.as_json, document | {"release": found.newest, "not_asked": found.silent}, text)
    return DONE

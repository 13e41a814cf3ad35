"""`upgrade`: finish a rolling upgrade."""

from __future__ import annotations

import asyncio
from functools import partial

import click

from paxoskv.cli.common.failures import DONE
from paxoskv.cli.common.hints import HelpfulGroup
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_result
from paxoskv.cli.common.runner import perform
from paxoskv.client import Client
from paxoskv.client.transport import answers
from paxoskv.errors import BadRequest, OutcomeUnknown, Unavailable
from paxoskv.kv.replies import Number
from paxoskv.net import protocol

_POLL_S = 0.05


@click.group("upgrade", cls=HelpfulGroup, short_help="Finish an upgrade of the cluster.")
def upgrade_command() -> None:
    """Finish an upgrade of the cluster. `paxoskv docs operations` describes all steps."""


@upgrade_command.command("finish", short_help="Turn on the new release's behavior, and close the way back.")
@click.option("--dry-run", is_flag=True, help="Check that all members are upgraded, without changing anything.")
@client_options()
def finish_command(client: ClientOptions, dry_run: bool) -> int:
    """Turn on the new release's behavior. After that, no node can be downgraded to the previous release.

    Run it when all members are upgraded, and you are satisfied with the release. If a member is not upgraded, the
    command names it and exits with code 3. Running it again has no effect.
    """
    was_finished = perform(client, lambda kv: _finish(kv, dry_run, client.timeout_s))
    if was_finished:
        text = "the upgrade is already finished"
    elif dry_run:
        text = "all members are upgraded: without --dry-run, this closes the way back to the previous release"
    else:
        text = "the upgrade is finished, and the way back to the previous release is closed"
    is_changed = not was_finished and not dry_run
    document = {"finished": was_finished or is_changed, "changed": is_changed, "dry_run": dry_run}
    print_result(client.as_json, document, text)
    return DONE


async def _finish(kv: Client, is_rehearsal: bool, timeout_s: float) -> bool:
    """Finish the upgrade, and return whether it was finished before. Raises: Unavailable, OutcomeUnknown."""
    was_finished = await _ask(kv, is_rehearsal=True)
    if was_finished or is_rehearsal:
        return was_finished
    try:
        async with asyncio.timeout(timeout_s):
            while not await _ask(kv, is_rehearsal=False):  # noqa: ASYNC110 - the condition is on the leader
                await asyncio.sleep(_POLL_S)
    except (TimeoutError, Unavailable) as error:
        why = str(error) or f"it took more than {timeout_s:g} s"
        raise OutcomeUnknown(f"the upgrade may or may not be finished ({why}): run the command again") from None
    return False


async def _ask(kv: Client, is_rehearsal: bool) -> bool:
    """Return whether the upgrade is finished. If it is not, the leader begins to finish it, except in a rehearsal."""
    try:
        answer = await kv._read(partial(answers.checked, shape=_Upgrade), protocol.UPGRADE, int(is_rehearsal))
    except BadRequest:  # the node does not know the request
        raise Unavailable("a node runs an older version: upgrade all members first") from None
    return bool(answer.is_finished)


class _Upgrade(answers.Answer):
    is_finished: Number

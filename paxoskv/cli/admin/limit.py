"""`limit`: show and change the quota and the limits on counts."""

from __future__ import annotations

import re
from contextlib import suppress
from decimal import Decimal
from typing import get_args

import click
from msgspec.structs import asdict

from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE, UNAVAILABLE, Failure
from paxoskv.cli.common.options import ClientOptions, client_options
from paxoskv.cli.common.output import print_message, print_result, table
from paxoskv.cli.common.typo_suggestions import HelpfulGroup
from paxoskv.cli.diagnose.status_queries import remote_target
from paxoskv.client.transport import reply_validation
from paxoskv.diagnosis import problems, quota
from paxoskv.internal.advice import advice
from paxoskv.kv import commands
from paxoskv.kv.limits import COUNT_MAX, QUOTA_BYTES_MAX, QUOTA_BYTES_MIN, Settable

QUOTA = "quota_bytes"
_NUMBER = re.compile(
    r"(?P<number>[0-9][0-9,_]{0,24}(\.[0-9]{1,9})?) ?(?P<unit>[kmgt]i?b?|b|)", re.ASCII | re.IGNORECASE
)


@click.group("limit", cls=HelpfulGroup, short_help="Show and change the quota and other limits.")
def limit_command() -> None:
    """Show the quota and the limits on counts, and change them. `paxoskv docs limits` lists all limits."""


@limit_command.command("list")
@client_options()
def list_command(client: ClientOptions) -> int:
    """Print each limit and its use.

    A limit with a NODE is a setting of each node. It is shown for the node that is nearest to it.
    """
    survey = remote_target(client).survey(client.timeout_s)
    found = problems.limits(survey)
    if row := quota.row_of(survey):
        found.append(problems.Limit(QUOTA, row["quota_used_bytes"], row["quota_bytes"]))
    if not found:
        raise Failure(
            UNAVAILABLE, "unavailable", advice("no node has reported its limits: run `paxoskv doctor` to see why")
        )
    rows = [(one.name, f"{one.used:,}", f"{one.limit:,}", str(one.node or "")) for one in found]
    print_result(
        client.as_json, {"limits": list(map(asdict, found))}, table([("NAME", "USED", "LIMIT", "NODE"), *rows])
    )
    return DONE


@limit_command.command("set", short_help="Change a limit of the whole cluster.")
@click.argument("name", type=click.Choice(get_args(Settable)))
@click.argument("number")
@client_options()
def set_command(client: ClientOptions, name: str, number: str) -> int:
    """Change a limit of the whole cluster to NUMBER, while it runs.

    The quota takes a unit, as in 500MB or 2GiB. It replaces the quotas of the members, and `auto` returns to the
    smallest of those. If the memory of a voter does not hold it, a lower quota applies until that node has more.

    Leave the setting of that name in the nodes' configuration as it is. Whatever is above a lowered limit stays.

    \b
      paxoskv limit set quota_bytes 2GB
      paxoskv limit set leases_max 100000
    """
    value = parse_quota(number) if name == QUOTA else _parse_count(number)
    _, (_, revision, slot, *_) = perform(
        client, lambda kv: kv._write(reply_validation.write_answer, commands.set_limit, name, value)
    )
    effective, warnings = _effect(client, value) if name == QUOTA and value else (value, [])
    for warning in warnings:
        print_message(f"warning: {warning}")
    text = f"{name} is now {value:,}" if value else "the quota follows the members again"
    if effective < value:
        text += f", but {effective:,} applies until the voters have more memory"
    result = {"name": name, "limit": value, "revision": revision, "slot": slot, "warnings": warnings}
    print_result(client.as_json, result | ({"effective_limit": effective} if name == QUOTA and value else {}), text)
    return DONE


def _parse_count(text: str) -> int:
    """Return a limit on a count. Raises: UsageError."""
    with suppress(ValueError):
        if 1 <= (count := int(text)) <= COUNT_MAX:
            return count
    raise click.UsageError(f"{text!r:.40} is no possible limit: give a number from 1 to {COUNT_MAX}.")


def parse_quota(text: str) -> int:
    """Return the bytes that a size stands for, or 0 for "auto". Raises: UsageError."""
    if text.lower() == "auto":
        return 0
    found = _NUMBER.fullmatch(text.strip())
    # A comma that does not group thousands is a decimal comma, and would make the quota ten times as large.
    if found is None or re.search(r",(?![0-9]{3}(?![0-9]))", found["number"]):
        raise click.UsageError(f"{text!r:.40} is no size: write it as in 500MB, 1.5GB or 2GiB, or `auto`.")
    unit = found["unit"].lower()
    factor = (1024 if "i" in unit else 1000) ** "bkmgt".index(unit[:1] or "b")
    size = int(Decimal(re.sub("[,_]", "", found["number"])) * factor)
    if not QUOTA_BYTES_MIN <= size <= QUOTA_BYTES_MAX:
        raise click.UsageError(f"a quota of {size:,} bytes is not possible: give 1MB to 16TiB, or `auto`.")
    return size


def _effect(client: ClientOptions, quota_bytes: int) -> tuple[int, list[str]]:
    """Return the quota that applies after this one was set, and what an operator should know about it."""
    survey = remote_target(client).survey(client.timeout_s)
    full = ["The store is full with this quota: writes that add data are refused"] if quota.is_full(survey) else []
    row = quota.row_of(survey) or {}
    effective = row["quota_bytes"] if row.get("quota_set_bytes") == quota_bytes else quota_bytes
    return effective, [*quota.doubts(survey, quota_bytes), *full]

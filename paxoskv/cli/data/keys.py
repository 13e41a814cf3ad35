"""`put`, `get`, `cas`, `touch`, `ttl`, `incr` and `append`: commands on one key."""

from __future__ import annotations

import asyncio
import base64
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from paxoskv.aio import CasResult, Client, Consistency, Event, GetResult, PutResult
from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE, NOT_MET
from paxoskv.cli.common.options import (
    ClientOptions,
    LeaseId,
    Seconds,
    base64_option,
    check_raw,
    client_options,
    print_value,
    raw_option,
    read_options,
    read_value,
    shown,
    to_bytes,
)
from paxoskv.cli.common.output import (
    age,
    blob_field,
    entry_document,
    optional_document,
    place,
    print_document,
    print_message,
    print_result,
)
from paxoskv.kv.operations import NUMBER_MAX
lazy from paxoskv.cli.data.wait_for_key import wait_for_key

_ttl = click.option("--ttl", "ttl_s", type=Seconds(min=0, min_open=True), help="Time to live of KEY.")


@click.command("put")
@click.argument("key")
@click.argument("value")
@click.option("--lease", type=LeaseId(), metavar="ID", help="Delete KEY when this lease ends.")
@_ttl
@click.option("--keep-lease", is_flag=True, help="Keep KEY's current lease or TTL.")
@click.option("--if-absent", is_flag=True, help="Write only if KEY does not exist, else exit with code 1.")
@click.option("--if-present", is_flag=True, help="Write only if KEY exists, else exit with code 1.")
@click.option("--previous", is_flag=True, help="Print the value that was there, even if --if-absent keeps it.")
@raw_option
@base64_option
@client_options()
def put_command(
    client: ClientOptions,
    key: str,
    value: str,
    lease: int | None,
    ttl_s: float | None,
    keep_lease: bool,
    if_absent: bool,
    if_present: bool,
    previous: bool,
    is_raw: bool,
    is_base64: bool,
) -> int:
    """Set KEY to VALUE. If VALUE is -, the exact bytes of standard input are used.

    \b
      paxoskv put config/color blue
      paxoskv put config/app.toml - < app.toml   get --raw returns the exact bytes
      paxoskv put balance -- -5                  -- ends the options
      paxoskv put session/7 ann --ttl 1800       expires after half an hour
      paxoskv put host/7 up --lease 42           expires with the lease
      paxoskv put owner me --if-absent           the first writer wins
      paxoskv put config/color red --previous    get and set in one step
    """
    if [lease is not None, keep_lease, ttl_s is not None].count(True) > 1:
        raise click.UsageError("Give one of --lease, --keep-lease and --ttl.")
    if if_absent and if_present:
        raise click.UsageError("Give --if-absent or --if-present, not both.")
    check_raw(is_raw, client.as_json, has_value=previous)
    name, data = to_bytes(key, is_base64), read_value(value, is_base64)
    flags = {"keep_lease": keep_lease, "if_absent": if_absent, "if_present": if_present, "previous": previous}
    # `perform` connects with the options in `client`, calls the lambda with the connected client `kv`, and disconnects.
    result = perform(client, lambda kv: kv.put(name, data, lease=lease, ttl_s=ttl_s, **flags))
    if client.as_json:
        print_document(_put_document(result, is_detailed=previous or if_absent or if_present))
    else:
        _print_put(result, previous, is_raw)
    if not result.written:  # --if-absent or --if-present was not met.
        found = "does not exist" if result.previous is None else "exists"
        print_message(f"key {shown(name)} {found}; nothing was changed")
        return NOT_MET
    return DONE


@click.command("get")
@click.argument("key")
@raw_option
@click.option(
    "--base64",
    "is_base64",
    is_flag=True,
    help="Print the value as base64. With --raw, KEY is in base64 instead.",
)
@click.option("--wait", "wait_s", type=Seconds(0, 1e9), default=0, help="Wait up to SECONDS for KEY to exist.")
@click.option("--default", metavar="VALUE", help="If KEY does not exist, print VALUE as given, and exit with code 0.")
@read_options
@client_options()
def get_command(
    client: ClientOptions,
    key: str,
    is_raw: bool,
    is_base64: bool,
    wait_s: float,
    default: str | None,
    consistency: Consistency,
    revision: int | None,
    min_revision: int | None,
) -> int:
    """Print the value of KEY; exit code 1 if it does not exist.

    --wait continues through failovers, and while the cluster starts. When the time is up, the command reads KEY once
    more, within --timeout. If that read fails, the exit code is 3, even with --default.

    With --default, JSON has the field `found`. Its `slot` is null if KEY was created during the wait.

    \b
      paxoskv get config/color
      paxoskv get config/color --default blue          blue if the key does not exist
      paxoskv get db/address --wait 2m                 as soon as the key exists
      paxoskv get config/app.toml --raw > app.toml     the exact bytes, without a newline after them
      paxoskv get config/color -o json                 with revisions, version and lease
      paxoskv get config/color --revision 17           the value at that revision
    """
    check_raw(is_raw, client.as_json)
    if wait_s and revision is not None:
        raise click.UsageError("Give --wait or --revision, not both.")
    name, encoded = to_bytes(key, is_base64 and is_raw), is_base64 and not is_raw
    options = {"consistency": consistency, "revision": revision, "min_revision": min_revision}
    result = perform(client, lambda kv: _get(kv, name, options, wait_s), wait=not wait_s)
    fallback = None if default is None else os.fsencode(default)
    if client.as_json:
        print_document(_get_document(name, result, encoded, fallback))
    elif result.entry is not None:
        value = result.entry.value
        print_value(base64.b64encode(value) if encoded else value, is_raw)
    elif fallback is not None:
        print_value(fallback, is_raw)
    if result.entry is None and fallback is None:
        print_message(f"key {shown(name)} does not exist")
        return NOT_MET
    return DONE


async def _get(kv: Client, key: bytes, options: Mapping[str, Any], wait_s: float) -> GetResult | Event:
    """Read a key.

    If `wait_s` is not 0 and the key does not exist, wait that long for it. The result is then the event that created
    it. When the time is up, the key is read once more.
    """
    if wait_s:
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                return await wait_for_key(kv, key, options)
    return await kv.get(key, **options)


@click.command("cas")
@click.argument("key")
@click.argument("new")
@click.option("--expect", metavar="VALUE", help="Require that KEY has this value.")
@click.option("--absent", is_flag=True, help="Require that KEY does not exist.")
@click.option(
    "--revision",
    type=click.IntRange(min=0),
    help="Require that KEY was last modified at this revision. 0 requires that it does not exist.",
)
@_ttl
@base64_option
@client_options()
def cas_command(
    client: ClientOptions,
    key: str,
    new: str,
    expect: str | None,
    absent: bool,
    revision: int | None,
    ttl_s: float | None,
    is_base64: bool,
) -> int:
    """Set KEY to NEW if a condition is true. Otherwise nothing changes and the exit code is 1.

    Give exactly one condition. Either NEW or the value of --expect may be -, for standard input.

    \b
      paxoskv cas config/color green --expect blue
      paxoskv cas config/app.toml - --revision 17 < app.toml
      paxoskv cas config/color green --revision 17     safest: revisions are never reused
    """
    if (expect is not None) + absent + (revision is not None) != 1:
        raise click.UsageError("Give exactly one of --expect, --absent and --revision.")
    if new == expect == "-":
        raise click.UsageError("Standard input can be NEW or the value of --expect, not both.")
    name, data = to_bytes(key, is_base64), read_value(new, is_base64)
    expected = None if expect is None else read_value(expect, is_base64)
    result = perform(
        client, lambda kv: kv.cas(name, data, expect=expected, absent=absent, revision=revision, ttl_s=ttl_s)
    )
    if client.as_json:
        print_document(_cas_document(result))
    elif result.succeeded:
        click.echo(f"ok, revision {result.revision}")
    if not result.succeeded:
        found = "it does not exist" if result.current is None else f"it was modified at {result.current.modified}"
        print_message(f"comparison failed for key {shown(name)}: {found}; nothing was changed")
        return NOT_MET
    return DONE


@click.command("touch")
@click.argument("key")
@click.argument("ttl_s", type=Seconds(min=0), metavar="SECONDS")
@base64_option
@client_options()
def touch_command(client: ClientOptions, key: str, ttl_s: float, is_base64: bool) -> int:
    """Set KEY to expire in SECONDS, or never if SECONDS is 0. The exit code is 1 if KEY does not exist.

    \b
      paxoskv touch session/7 1800
    """
    name = to_bytes(key, is_base64)
    result = perform(client, lambda kv: kv.touch(name, ttl_s or None))
    if client.as_json:
        print_document(_put_document(result, True))
    if not result.written:
        print_message(f"key {shown(name)} does not exist")
        return NOT_MET
    if not client.as_json:
        click.echo(f"ok, revision {result.revision}")
    return DONE


@click.command("ttl")
@click.argument("key")
@base64_option
@client_options()
def ttl_command(client: ClientOptions, key: str, is_base64: bool) -> int:
    """Print the seconds until KEY expires. The exit code is 1 if it has no TTL or does not exist."""
    name = to_bytes(key, is_base64)
    ttl_s = perform(client, lambda kv: kv.ttl(name))
    if client.as_json:
        print_document({**blob_field("key", name), "ttl_s": ttl_s})
    if ttl_s is None:
        print_message(f"key {shown(name)} has no TTL or does not exist")
        return NOT_MET
    if not client.as_json:
        click.echo(f"{ttl_s:.3f}")
    return DONE


@click.command("incr", context_settings={"ignore_unknown_options": True})
@click.argument("key")
@click.argument("number", type=click.IntRange(-NUMBER_MAX - 1, NUMBER_MAX), default=1, metavar="[N]")
@_ttl
@base64_option
@client_options()
def incr_command(client: ClientOptions, key: str, number: int, ttl_s: float | None, is_base64: bool) -> int:
    """Add N (default: 1) to the decimal number in KEY, and print the sum. N may be negative.

    A missing key counts as 0. If the value is not a number or the sum overflows 64 bits, nothing changes and the exit
    code is 1. --ttl applies only if the command creates KEY.

    \b
      paxoskv incr visits
      paxoskv incr logins/ann --ttl 60
      paxoskv incr stock/bolts -12
    """
    name = to_bytes(key, is_base64)
    result = perform(client, lambda kv: kv.incr(name, number, ttl_s=ttl_s))
    print_result(client.as_json, {"value": result.value, **place(result)}, result.value)
    return DONE


@click.command("append")
@click.argument("key")
@click.argument("text")
@base64_option
@client_options()
def append_command(client: ClientOptions, key: str, text: str, is_base64: bool) -> int:
    """Append TEXT to the value of KEY, and print the new size in bytes. A TEXT of - is standard input.

    \b
      paxoskv append log/today "10:42 deployed;"
      date | paxoskv append log/today -
    """
    name, data = to_bytes(key, is_base64), read_value(text, is_base64)
    result = perform(client, lambda kv: kv.append(name, data))
    print_result(client.as_json, {"size_bytes": result.size_bytes, **place(result)}, result.size_bytes)
    return DONE


def _put_document(result: PutResult, is_detailed: bool) -> dict[str, Any]:
    """Return the JSON output of a put. is_detailed: the put had a condition, or asked for the previous value."""
    details = {"written": result.written, "previous": optional_document(result.previous)} if is_detailed else {}
    return {**place(result), **details}


def _print_put(result: PutResult, previous: bool, is_raw: bool) -> None:
    """Print the revision of a put, if it has succeeded.

    With --previous, print only the value that the put has found, so that a script can capture it. That includes the
    value which has made --if-absent fail.
    """
    if previous and result.previous is not None:
        print_value(result.previous.value, is_raw)
    elif result.written and not previous:
        click.echo(f"ok, revision {result.revision}")


def _get_document(key: bytes, result: GetResult | Event, encoded: bool, default: bytes | None) -> dict[str, Any]:
    """Return the JSON output of a get.

    If the key does not exist, the revisions, version and lease of an entry are left out, and `value` is `default` or
    null.
    encoded: give the value as base64 even if it is text.
    """
    entry: dict[str, Any] = {**blob_field("key", key), "value": None}
    if result.entry is not None:
        entry = entry_document(result.entry)
    if encoded and entry.pop("value", None) is not None and result.entry is not None:
        entry["value_base64"] = base64.b64encode(result.entry.value).decode("ascii")
    if default is not None:
        if result.entry is None:
            entry = {**blob_field("key", key), **blob_field("value", default)}
        entry["found"] = result.entry is not None
    if isinstance(result, Event):  # The key was created during --wait, and a watch's event has no slot.
        return {**entry, "revision": result.revision, "slot": None}
    return {**entry, **place(result), **age(result.age_s)}


def _cas_document(result: CasResult) -> dict[str, Any]:
    return {"succeeded": result.succeeded, **place(result), "current": optional_document(result.current)}

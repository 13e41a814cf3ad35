"""`role`: manage roles and their permissions."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import click

from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE
from paxoskv.cli.common.options import (
    ClientOptions,
    all_option,
    base64_option,
    bounded_span,
    client_options,
    end_of,
    end_option,
    from_key_option,
    prefix_option,
    shown,
    span,
)
from paxoskv.cli.common.output import blob_field, print_document, print_message, table
from paxoskv.cli.common.typo_suggestions import HelpfulGroup
from paxoskv.cli.security.users import change, print_done, refuse_password_as_role
from paxoskv.client.admin import users
from paxoskv.internal.advice import advice
from paxoskv.kv import permissions
from paxoskv.net.protocol import prefix_end

_ACCESS = {"read": permissions.READ, "write": permissions.WRITE, "both": permissions.READ | permissions.WRITE}
_NAMES = {access: name for name, access in _ACCESS.items()}


def _keys(command: Callable[..., int]) -> Callable[..., int]:
    """Add the arguments ROLE and KEY, and the options that turn KEY into a prefix or an interval."""
    for decorate in (
        client_options(),
        base64_option,
        from_key_option,
        end_option,
        prefix_option,
        click.argument("key"),
    ):
        command = decorate(command)
    return click.argument("role")(command)


@click.group("role", cls=HelpfulGroup, short_help="Manage roles and their permissions.")
def role_command() -> None:
    """Manage roles. A role allows reading or writing certain keys. Access is denied unless a role allows it."""


@role_command.command("allow", short_help="Let a role read or write keys.")
@click.option("--access", type=click.Choice(list(_ACCESS)), default="both", help="Access to allow (default: both).")
@all_option
@_keys
def allow_command(
    client: ClientOptions,
    role: str,
    key: str,
    is_prefix: bool,
    end: str | None,
    is_from_key: bool,
    is_base64: bool,
    is_all: bool,
    access: str,
) -> int:
    """Allow ROLE to read or write KEY, or a range of keys. An empty KEY with --prefix and --all means all keys.

    This replaces the permission that ROLE had for exactly these keys.
    """
    where = bounded_span(key, is_prefix, end, is_from_key, is_base64, is_all)
    start, stop = _interval(where)
    if lost := perform(client, lambda kv: users.allow(kv, role, start, stop, _ACCESS[access])):
        print_message(
            f"warning: {role} may no longer {_NAMES[lost]} these keys, because this permission replaces the one that it"
            " had for them. To allow reading and writing, use --access both"
        )
    if "end" not in where:
        _warn_of_pattern(start, is_prefix)
    return print_done(client, f"permission granted to {role}")


def _warn_of_pattern(key: bytes, is_prefix: bool) -> None:
    """Warn if a key looks like a pattern or a folder, which a permission takes literally."""
    if key.endswith(b"*") or (key.endswith(b"/") and not is_prefix):
        covered = "the keys that begin with" if is_prefix else "the one key"
        folder = key.rstrip(b"*")
        reason = ", because * is not a wildcard" if key.endswith(b"*") else ""
        print_message(
            f"warning: this permission covers only {covered} {shown(key)}{reason}. To cover all keys that begin with"
            f" {shown(folder)}, give that as KEY, with --prefix{' and --all' * (not folder)}"
        )


@role_command.command("forbid", short_help="Revoke a permission.")
@_keys
def forbid_command(
    client: ClientOptions, role: str, key: str, is_prefix: bool, end: str | None, is_from_key: bool, is_base64: bool
) -> int:
    """Revoke the permission that `allow` granted for exactly these keys. Other permissions are not affected.

    The exit code is 1 if there is no ROLE, or if it has access to some of the keys only through another permission.
    """
    start, stop = _interval(span(key, is_prefix, end_of(is_prefix, end, is_from_key), is_base64))
    result = perform(client, lambda kv: users.forbid(kv, role, start, stop))
    if not result.was_revoked:
        print_message(
            advice("warning: {} had no permission for these keys: check them against `paxoskv role list`", role)
        )
        return print_done(client, f"{role} has no access to these keys, so nothing has changed")
    if result.has_others:
        return print_done(
            client, advice("permission revoked, but {} has others for some of these keys: see `role list`", role)
        )
    return print_done(client, f"permission revoked from {role}")


@role_command.command("allow-backup", short_help="Let a role take backups.")
@click.argument("role")
@client_options()
def allow_backup_command(client: ClientOptions, role: str) -> int:
    """Allow ROLE to run `paxoskv backup`. A backup contains all keys and password hashes, so keep it secret."""
    return change(client, f"{role} may take backups", (permissions.COPY, role, 1))


@role_command.command("forbid-backup", short_help="Revoke the backup permission.")
@click.argument("role")
@client_options()
def forbid_backup_command(client: ClientOptions, role: str) -> int:
    """Revoke ROLE's permission to take backups."""
    return change(client, f"{role} may not take backups", (permissions.COPY, role, 0))


@role_command.command("delete", short_help="Remove a role.")
@click.argument("role")
@client_options()
def delete_command(client: ClientOptions, role: str) -> int:
    """Delete ROLE, and revoke it from all users."""
    refuse_password_as_role(client, role)
    return change(client, f"role {role} deleted", (permissions.DROP_ROLE, role))


@role_command.command("list", short_help="List roles and their permissions.")
@client_options()
def list_command(client: ClientOptions) -> int:
    """List each role's key ranges (from START up to but excluding END) and backup permission."""
    known = perform(client, users.known)
    roles = known.roles
    grants = [(name, *grant) for name, its in sorted(roles.items()) for grant in its]
    if client.as_json:
        rows = [
            {"role": name, **blob_field("start", start), **blob_field("end", end), "access": _NAMES[access]}
            for name, start, end, access in grants
        ]
        print_document({"roles": sorted(roles), "grants": rows, "backup": list(known.copiers)})
        return DONE
    cells = [[name, _NAMES[access], repr(start)[1:], repr(end)[1:]] for name, start, end, access in grants]
    cells += [[name, "backup", "", ""] for name in known.copiers]
    click.echo(table([["ROLE", "ACCESS", "START", "END"], *cells]))
    return DONE


def _interval(where: Mapping[str, Any]) -> tuple[bytes, bytes]:
    """Return the start and end of a `span`. An end of b"" means no upper bound. Raises: UsageError."""
    if "prefix" in where:
        return where["prefix"], prefix_end(where["prefix"])
    if "end" in where:
        return where["start"], where["end"]
    if not where["key"]:
        raise click.UsageError("KEY must not be empty, except with --prefix, where it means all keys.")
    return where["key"], where["key"] + b"\0"

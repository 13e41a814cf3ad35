"""A command group that suggests the right command after a typo, or after another store's command such as `set`."""

from __future__ import annotations

import click

from paxoskv.cli.hints import COMMANDS


class HelpfulGroup(click.Group):
    """A group that says what was probably meant."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Return what click does. Raises: UsageError for a command that there is not, with the one that is meant."""
        typed = args[0]
        if ctx.resilient_parsing or typed.startswith("-") or self.get_command(ctx, typed) is not None:
            return super().resolve_command(ctx, args)
        from difflib import get_close_matches  # imported late, so that correct commands start faster

        known = COMMANDS.get(self.name or "", {})
        near = get_close_matches(typed.lower(), [*self.list_commands(ctx), *known], n=1)
        hint = f" Did you mean {ctx.command_path} {known.get(near[0], near[0])}?" if near else ""
        raise click.UsageError(f"No such command {typed!r}.{hint}", ctx)

"""The root command: loads a family of commands only when one is called, and turns every error into an exit code."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from importlib import import_module
from typing import NamedTuple

import click
from click.shell_completion import CompletionItem

from paxoskv.cli import failures, output, signals
from paxoskv.cli.envfiles import check_variables
from paxoskv.cli.groups import HelpfulGroup
from paxoskv.cli.options import root_options
from paxoskv.version import build


class Verb(NamedTuple):
    """module: defines the command, under the verb's name with `_command` behind it. summary: for the list of verbs."""

    module: str
    summary: str


COMMANDS = {
    "incr": Verb("paxoskv.cli.keys", "Add to a number."),
    "append": Verb("paxoskv.cli.keys", "Add text to the end of a value."),
    "backup": Verb("paxoskv.cli.backup", "Write all keys to a file, while the cluster goes on."),
    "bench": Verb("paxoskv.cli.bench", "Measure operations per second and latencies."),
    "cas": Verb("paxoskv.cli.keys", "Set a key only if it holds what you expect."),
    "certs": Verb("paxoskv.cli.certs", "Make certificates for a cluster."),
    "check": Verb("paxoskv.cli.check", "Judge a recorded history: is it linearizable?"),
    "cluster": Verb("paxoskv.cli.cluster", "Run a cluster on this machine."),
    "compact": Verb("paxoskv.cli.removal", "Forget what keys held before a revision."),
    "delete": Verb("paxoskv.cli.removal", "Remove a key, or several."),
    "docs": Verb("paxoskv.cli.docs", "Print the manual."),
    "doctor": Verb("paxoskv.cli.doctor", "Say what is wrong with the cluster, and what to do."),
    "elect": Verb("paxoskv.cli.holding", "Stand for an election, and lead while a command runs."),
    "export": Verb("paxoskv.cli.exporting", "Print keys as JSON Lines, for `import`."),
    "get": Verb("paxoskv.cli.keys", "Print the value of a key."),
    "import": Verb("paxoskv.cli.importing", "Write the keys of an export."),
    "inspect": Verb("paxoskv.cli.inspect", "Look into a data directory or a backup, and verify it."),
    "lease": Verb("paxoskv.cli.leases", "Keys that vanish unless somebody keeps them alive."),
    "lock": Verb("paxoskv.cli.holding", "Run a command as the only one that holds a lock."),
    "login": Verb("paxoskv.cli.users", "Log in once, for the commands to come."),
    "member": Verb("paxoskv.cli.member", "Show the members of the cluster, and change them."),
    "node": Verb("paxoskv.cli.node", "Run one server."),
    "put": Verb("paxoskv.cli.keys", "Set a key."),
    "range": Verb("paxoskv.cli.ranges", "Print several keys in order, with their values."),
    "recover": Verb("paxoskv.cli.recover", "Write what one node has left to a backup, when a quorum is lost."),
    "restore": Verb("paxoskv.cli.restore", "Make a new cluster from a backup."),
    "role": Verb("paxoskv.cli.roles", "What users may read and write."),
    "shell": Verb("paxoskv.cli.shell", "Type commands at a prompt, or run a script of them."),
    "simulate": Verb("paxoskv.cli.simulate", "Torment a simulated cluster, seed by seed."),
    "status": Verb("paxoskv.cli.status", "Show every node, and who leads."),
    "sysdump": Verb("paxoskv.cli.sysdump", "Pack what support needs to know into one file."),
    "touch": Verb("paxoskv.cli.keys", "Let a key expire, or no longer."),
    "top": Verb("paxoskv.cli.top", "Show the cluster at work, live."),
    "transfer": Verb("paxoskv.cli.transfer", "Let another node lead."),
    "ttl": Verb("paxoskv.cli.keys", "Print when a key expires."),
    "txn": Verb("paxoskv.cli.transactions", "Several operations, all or none, if a condition holds."),
    "user": Verb("paxoskv.cli.users", "Who may do what, and whether that counts."),
    "verify": Verb("paxoskv.cli.verify", "Torment a real cluster, and judge whether it kept its word."),
    "watch": Verb("paxoskv.cli.watch", "Print every change of a key, or of several."),
}


class LazyGroup(HelpfulGroup):
    """Finds its commands in `COMMANDS`, so that `paxoskv get` does not pay for the import of a server."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        command = getattr(import_module(COMMANDS[cmd_name].module), f"{cmd_name}_command")
        assert isinstance(command, click.Command), f"{cmd_name}: {command!r} is no command"
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of commands."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, verb.summary) for name, verb in sorted(COMMANDS.items())])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Return the commands and options that begin with `incomplete`."""
        verbs = [(name, verb) for name, verb in sorted(COMMANDS.items()) if name.startswith(incomplete)]
        options = click.Command.shell_complete(self, ctx, incomplete)
        return [*(CompletionItem(name, help=verb.summary) for name, verb in verbs), *options]


@click.group("paxoskv", cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(build(), message="paxoskv %(version)s")
@root_options
def root(**_: object) -> None:
    """A strongly consistent, replicated key-value store.

    Start a cluster on this machine with `paxoskv cluster up`, then put, get, range, cas and delete keys.
    The manual is in the wheel: `paxoskv docs`.
    Options of clients may stand before or after the verb; after `--` nothing is an option any more.
    """
    check_variables(os.environ)


def main() -> None:
    """Run the command line of this process and leave with its exit code."""
    arguments = sys.argv[1:]
    with output.guarded():
        is_node = arguments[:1] == ["node"]  # it has signal handlers of its own
        code = run(arguments) if is_node else signals.run_to_end(lambda: run(arguments))
    sys.exit(code)


def run(arguments: Sequence[str]) -> int:
    """Run one command line and return its exit code; every error ends here."""
    as_json = output.asks_for_json(arguments)
    try:
        code = root.main(list(arguments), prog_name="paxoskv", standalone_mode=False)
    except (click.Abort, KeyboardInterrupt):
        return failures.INTERRUPTED
    except Exception as error:  # noqa: BLE001 - the border to the user: reported with its own exit code
        return failures.report(error, as_json)
    return code if isinstance(code, int) else failures.DONE

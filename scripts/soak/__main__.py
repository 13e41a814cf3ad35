"""Run a cluster for an hour or longer, as in production: python -m scripts.soak --help

Each command is one scenario. It prints a line every minute and a verdict at the end. The exit code is 0 if nothing went
wrong, and otherwise 1, with a list of the problems. Add a scenario as a module with its own command.
"""

from __future__ import annotations

import click

from scripts.measure.meters import require_proc
from scripts.soak.app.run import app_command
from scripts.soak.crowd import crowd_command


@click.group()
def main() -> None:
    """Long-running tests of a cluster."""
    require_proc()


main.add_command(app_command)
main.add_command(crowd_command)

if __name__ == "__main__":
    main()

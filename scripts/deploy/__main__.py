"""Run the deployment files with their real tools: python -m scripts.deploy --help"""

from __future__ import annotations

from collections.abc import Callable

import click

from scripts.deploy import alerts, systemd

STEPS: dict[str, Callable[[], None]] = {"download": systemd.download, "systemd": systemd.run, "alerts": alerts.run}


@click.command()
@click.argument("steps", nargs=-1, type=click.Choice(list(STEPS)))
def main(steps: tuple[str, ...]) -> None:
    """Run the named steps, or all. Downloads and logs go into build/deploy.

    \b
    download  fetch a Debian system and the packages that a node needs
    systemd   follow the header of the unit in a virtual machine
    alerts    let Prometheus watch a healthy cluster under load

    The first two need root on x86-64 Linux. On Debian, the programs come with
    `apt install mmdebstrap qemu-system-x86 e2fsprogs prometheus`.
    """
    for name in steps or STEPS:
        click.echo(f"== {name}")
        STEPS[name]()


if __name__ == "__main__":
    main()

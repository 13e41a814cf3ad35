"""Run the deployment files with their real tools: python -m scripts.deploy --help"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext

import click

from scripts.deploy import alerts, containers, kubernetes, machine, stamps, systemd
from scripts.deploy.power import trial as power

STEPS: dict[str, Callable[[], None]] = {
    "download": machine.download,
    "systemd": systemd.unit,
    "upgrade": systemd.upgrade,
    "backups": systemd.backups,
    "image": containers.image,
    "compose": containers.compose,
    "embedded-compose": containers.embedded_compose,
    "power": power.run,
    "kubernetes": kubernetes.run,
    "alerts": alerts.run,
}


@click.command()
@click.argument("steps", nargs=-1, type=click.Choice(list(STEPS)))
def main(steps: tuple[str, ...]) -> None:
    """Run the named steps, or all. Downloads and logs go into build/deploy.

    A trial that passes leaves a stamp in scripts/deploy/passed. Commit the stamp, so that `make release`
    does not repeat the trial in any clone.

    \b
    download          fetch Debian and Python for the virtual machines
    systemd           follow the header of the unit in one of them
    upgrade           upgrade the last release there, and roll it back
    backups           run the timer there, and the manual's restores
    image             build the image there with podman
    compose           follow the header of compose.yaml with that image
    embedded-compose  do the same with embedded-compose.yaml
    power             cut the power of three such machines
    kubernetes        follow the headers of both Kubernetes files
    alerts            let Prometheus watch a healthy cluster under load

    All but the last need root on x86-64 Linux. On Debian, the programs come with
    `apt install mmdebstrap qemu-system-x86 e2fsprogs iproute2 prometheus bubblewrap`.
    The download also needs micromamba. KUBERNETES_BIN names a folder with the
    programs of conda-forge's kubernetes-server and kubernetes-client.
    """
    for name in steps or STEPS:
        click.echo(f"== {name}")
        with stamps.stamping(name) if name in stamps.TRIED else nullcontext():
            STEPS[name]()


if __name__ == "__main__":
    main()

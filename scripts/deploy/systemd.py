"""Runs the units under systemd in the virtual machine, with the commands of their headers and of the manual."""

from __future__ import annotations

import sys

from scripts.deploy import machine
from scripts.deploy.files import manual_block, save_header
from scripts.etcd.tools import output

UNIT = "paxoskv@.service"
FROM_THE_MANUAL = {
    "install.sh": ("deployment.md", "cluster_token"),
    "start.sh": ("deployment.md", "systemctl enable"),
    "user.sh": ("backup.md", "allow-backup"),
    "timer.sh": ("backup.md", "paxoskv-backup.timer"),
    "draw.sh": ("backup.md", "> restore.env"),
    "restore.sh": ("backup.md", "source restore.env"),
    "serve.py": ("embedding.md", '"/var/lib/app"'),
    "draw-embedded.sh": ("repairs.md", "echo TOKEN="),
    "restore-embedded.sh": ("repairs.md", "paxoskv restore"),
}


def unit() -> None:
    """Start, use, restart and stop nodes, without and with TLS, and fill one under a limit. Raises: ClickException."""
    with machine.running("unit.sh") as trial:
        for arguments in ("init --name trial", "node 1 --host 127.0.0.1", "node 2 --host 127.0.0.1", "client admin"):
            output(sys.executable, "-m", "paxoskv", "certs", *arguments.split(), "--dir", trial / "certs")
        save_header(UNIT, trial, "install.sh tls.sh bootstrap.sh")


def backups() -> None:
    """Back up ordinary and embedded nodes with the timer, and restore them on new volumes. Raises: ClickException."""
    with machine.running("backups.sh") as trial:
        for file, (page, words) in FROM_THE_MANUAL.items():
            (trial / file).write_text(manual_block(page, words))
        save_header("alerts.yml", trial, "prometheus.yml")
        machine.before_boot(trial, "pip install cryptography")
        for arguments in ("init --name prod", "client admin", *(f"node {n} --host 10.0.0.{n}" for n in (1, 2, 3))):
            machine.before_boot(trial, f"paxoskv certs {arguments}")

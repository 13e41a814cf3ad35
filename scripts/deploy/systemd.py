"""Runs the units under systemd in the virtual machine, with the commands of their headers and of the manual."""

from __future__ import annotations

import sys

from scripts.deploy import machine
from scripts.deploy.files import ROOT, copy_sources, manual_block, save_header
from scripts.etcd.tools import output
from scripts.upgrade import PREVIOUS_RELEASE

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
INSTALLATION = {
    "own.sh": ("deployment.md", "bin/activate"),
    "create.sh": ("deployment.md", "certs init"),
    "copy.sh": ("deployment.md", "scp"),
    **{file: FROM_THE_MANUAL[file] for file in ("install.sh", "start.sh")},
}
UPGRADE = {
    "own.sh": INSTALLATION["own.sh"],
    "build.sh": ("operations.md", "-w dist .\n"),
    "build-earlier.sh": ("operations.md", "git+file"),
    "replace.sh": ("operations.md", "systemctl stop"),
}


def unit() -> None:
    """Start, use, restart and stop nodes, without and with TLS, and fill one under a limit. Raises: ClickException."""
    with machine.running("unit.sh") as trial:
        for arguments in ("init --name trial", "node 1 --host 127.0.0.1", "node 2 --host 127.0.0.1", "client admin"):
            output(sys.executable, "-m", "paxoskv", "certs", *arguments.split(), "--dir", trial / "certs")
        save_header(UNIT, trial, "install.sh tls.sh bootstrap.sh")


def upgrade() -> None:
    """Install the last release as its manual says, then upgrade it and roll it back. Raises: ClickException."""
    with machine.running("upgrade.sh", is_installed=False) as trial:
        for file, (page, words) in INSTALLATION.items():
            (trial / f"released-{file}").write_text(manual_block(page, words, PREVIOUS_RELEASE))
        for file, (page, words) in UPGRADE.items():
            (trial / file).write_text(manual_block(page, words))
        output("git", "clone", "--no-checkout", "--no-local", ROOT, trial / "clone")
        copy_sources(trial / "clone")
        machine.before_boot(trial, f"bash -e before-upgrade.sh {PREVIOUS_RELEASE}")


def backups() -> None:
    """Back up ordinary and embedded nodes with the timer, and restore them on new volumes. Raises: ClickException."""
    with machine.running("backups.sh") as trial:
        for file, (page, words) in FROM_THE_MANUAL.items():
            (trial / file).write_text(manual_block(page, words))
        save_header("alerts.yml", trial, "prometheus.yml")
        machine.before_boot(trial, "pip install cryptography")
        for arguments in ("init --name prod", "client admin", *(f"node {n} --host 10.0.0.{n}" for n in (1, 2, 3))):
            machine.before_boot(trial, f"paxoskv certs {arguments}")

"""Follows the header of the systemd unit in a virtual machine with Debian, where systemd is PID 1.

The machine is emulated, so it needs no KVM. It has no network device. `guest.sh` runs inside it.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import click

from scripts.deploy.files import BUILD, DEPLOY, ROOT, header_blocks, record
from scripts.etcd.tools import output, program

UNIT = "paxoskv@.service"
DEBIAN = BUILD / "debian.tar"
WHEELS = BUILD / "wheels"
RELEASE, ITS_PYTHON = "bookworm", "3.11"
# The cloud kernel mounts ext4 on NVMe without an initial RAM disk. Its package demands a tool to make one all the same.
PACKAGES = "systemd-sysv,python3-venv,linux-image-cloud-amd64,tiny-initramfs"
TRIAL = "trial"
"""The directory in the machine that holds the wheel, the certificates and the scripts."""
KERNEL_ARGUMENTS = (
    "root=/dev/nvme0n1 rootwait rw console=ttyS0 panic=-1 quiet mitigations=off systemd.show_status=error"
    f" systemd.run=/{TRIAL}/guest.sh systemd.run_success_action=poweroff systemd.run_failure_action=poweroff"
)
TIMEOUT_S = 3600
PASSED = "all steps passed"


def download() -> None:
    """Build the Debian system unless it exists, and fetch the packages that a node needs."""
    _check_machine()
    BUILD.mkdir(parents=True, exist_ok=True)
    if not DEBIAN.exists():
        click.echo(f"building {DEBIAN}, which takes a few minutes")
        draft = DEBIAN.with_stem("unfinished")
        output(program("mmdebstrap", "mmdebstrap"), "--variant=minbase", f"--include={PACKAGES}", RELEASE, draft)
        draft.rename(DEBIAN)
    with tempfile.TemporaryDirectory() as directory:
        options = ["--only-binary=:all:", f"--python-version={ITS_PYTHON}", f"--constraint={ROOT}/.ci/constraints.txt"]
        shutil.rmtree(WHEELS, ignore_errors=True)
        output(sys.executable, "-m", "pip", "download", *options, f"--dest={WHEELS}", _build_wheel(Path(directory)))
    for own in WHEELS.glob("paxoskv-*"):  # each run builds it from the present sources
        own.unlink()


def run() -> None:
    """Start, use, restart and stop nodes, without and with TLS, and fill one under a limit. Raises: ClickException."""
    _check_machine()
    if not (DEBIAN.exists() and WHEELS.exists()):
        raise click.ClickException(f"{BUILD} is incomplete: run `python -m scripts.deploy download` first")
    qemu, mke2fs = program("qemu-system-x86_64", "qemu-system-x86"), program("mke2fs", "e2fsprogs")
    unit = (DEPLOY / UNIT).read_text()
    with tempfile.TemporaryDirectory(dir=BUILD) as directory:
        root, disk = Path(directory, "root"), Path(directory, "disk")
        click.echo("installing paxoskv in the root image")
        _fill(root, unit)
        output(mke2fs, "-q", "-t", "ext4", "-d", root, disk, "4G")
        click.echo("booting")
        _boot(qemu, next(root.glob("boot/vmlinuz-*")), disk)
    record(UNIT, unit)


def _check_machine() -> None:
    if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
        raise click.ClickException("building the root image needs Linux on x86-64")
    if os.geteuid() != 0:
        raise click.ClickException("building the root image needs root: sudo make test-deploy")


def _build_wheel(directory: Path) -> Path:
    output("env", "-C", ROOT, sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", directory)
    return next(directory.glob("paxoskv-*.whl"))


def _fill(root: Path, unit: str) -> None:
    """Unpack Debian, add what an operator brings along, and run the first command of the header."""
    trial = root / TRIAL
    trial.mkdir(parents=True)
    output("tar", "-xf", DEBIAN, "-C", root)
    shutil.copytree(WHEELS, trial / "wheels")
    for name in ("guest.sh", "fill.py"):
        shutil.copy(Path(__file__).with_name(name), trial)
    _build_wheel(trial)
    for arguments in ("init --name trial", "node 1 --host 127.0.0.1", "node 2 --host 127.0.0.1", "client admin"):
        output(sys.executable, "-m", "paxoskv", "certs", *arguments.split(), "--dir", trial / "certs")

    installation, tls, bootstrap = header_blocks(unit)
    pip, _, rest = installation.partition("\n")
    for name, commands in {"install": rest, "tls": tls, "bootstrap": bootstrap}.items():
        (trial / f"{name}.sh").write_text(commands)
    # pip would take minutes under emulation, so this one command runs in a chroot.
    offline = ["env", "-i", "PATH=/usr/bin", "PIP_NO_INDEX=1", f"PIP_FIND_LINKS=/{TRIAL}/wheels"]
    output("chroot", root, *offline, "sh", "-c", f"cd /{TRIAL} && {pip}")


def _boot(qemu: str, kernel: Path, disk: Path) -> None:
    """Run the machine until it powers off. The first serial port is its console, and the second has our output."""
    console = BUILD / "console.log"
    command = [
        *("timeout", "--foreground", str(TIMEOUT_S), qemu, "-accel", "tcg", "-m", "2G", "-no-reboot"),
        # The machine's clock counts instructions, so that a slow or busy host does not cause timeouts in it.
        *("-icount", "shift=0"),
        *("-nodefaults", "-display", "none", "-nic", "none"),
        *("-kernel", str(kernel), "-append", KERNEL_ARGUMENTS),
        *("-drive", f"file={disk},format=raw,if=none,id=disk,cache=unsafe", "-device", "nvme,drive=disk,serial=disk"),
        *("-serial", f"file:{console}", "-serial", "stdio"),
    ]
    last = ""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, errors="replace") as vm:
        assert vm.stdout is not None
        for line in vm.stdout:
            last = line.rstrip()
            click.echo(last)
    if last != PASSED:
        raise click.ClickException(f"the unit did not pass; the machine's console is in {console}")

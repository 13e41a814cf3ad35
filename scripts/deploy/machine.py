"""A virtual machine with Debian, where systemd is PID 1 and podman has a kernel to itself.

The machine is emulated, so it needs no KVM. It has no network device. The scripts in guest/ run inside it.
`power.machines` builds a cluster from the same parts.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from scripts.deploy.files import BUILD, DEPLOY, ROOT, header_blocks
from scripts.etcd.tools import output, program

RELEASE, ITS_PYTHON = "trixie", "3.13"
DEBIAN = BUILD / f"{RELEASE}.tar"
BASE = BUILD / f"{RELEASE}-python.tar"
"""Stands in for the base image, so that the trial needs no registry."""
LEAN = BUILD / f"{RELEASE}-power.tar"
"""A system without other servers, for machines that boot several times."""
WHEELS = BUILD / "wheels"
# The cloud kernel mounts ext4 on NVMe without an initial RAM disk. Its package demands a tool to make one all the same.
BOOTABLE = "systemd-sysv,dbus,python3-venv,linux-image-cloud-amd64,tiny-initramfs,e2fsprogs,iproute2"
CONTAINERS = "podman,crun,netavark,aardvark-dns,nftables,catatonit,docker-compose,docker-cli"
SYSTEMS = (
    (DEBIAN, "minbase", f"{BOOTABLE},{CONTAINERS},openssl,prometheus,nfs-kernel-server"),
    (BASE, "essential", "python3-venv"),
    (LEAN, "minbase", f"{BOOTABLE},xfsprogs,btrfs-progs"),
)
TRIAL = "trial"
"""The directory in the machine that holds the wheel and the scripts."""
KERNEL_ARGUMENTS = (
    "root=/dev/nvme0n1 rootwait rw console=ttyS0 panic=-1 quiet mitigations=off systemd.show_status=error"
)
RUN_SCRIPT = (
    f"systemd.run=/{TRIAL}/main.sh systemd.run_success_action=poweroff-force systemd.run_failure_action=poweroff-force"
)
DISK_BYTES = 4 << 30
TIMEOUT_S = 3600
PASSED = "all steps passed"


def download() -> None:
    """Build the Debian systems unless they exist, and fetch the packages that the images need."""
    _check_machine()
    BUILD.mkdir(parents=True, exist_ok=True)
    for archive, variant, packages in SYSTEMS:
        if not archive.exists():
            click.echo(f"building {archive}, which takes a few minutes")
            draft = archive.with_stem("unfinished")
            output(program("mmdebstrap", "mmdebstrap"), f"--variant={variant}", f"--include={packages}", RELEASE, draft)
            draft.rename(archive)
    with tempfile.TemporaryDirectory() as directory:
        options = ["--only-binary=:all:", f"--python-version={ITS_PYTHON}", f"--constraint={ROOT}/.ci/constraints.txt"]
        wanted = [f"{_build_wheel(Path(directory))}[certs]", "hatchling", "fastapi", "uvicorn"]
        shutil.rmtree(WHEELS, ignore_errors=True)
        output(sys.executable, "-m", "pip", "download", *options, f"--dest={WHEELS}", *wanted)
    for own in WHEELS.glob("paxoskv-*"):  # each run builds it from the present sources
        own.unlink()


@contextmanager
def running(script: str, volume: Path | None = None) -> Iterator[Path]:
    """Yield the trial's directory for the block to fill. Then boot the machine, and run a script of guest/ there.

    volume: the file of the second disk, which is blank by default. Raises: ClickException unless the script succeeds.
    """
    check_ready(DEBIAN, BASE)
    with tempfile.TemporaryDirectory(dir=BUILD) as directory:
        root, disks = Path(directory, "root"), (Path(directory, "disk"), volume or Path(directory, "volume"))
        fill(root, DEBIAN)
        (root / TRIAL / script).rename(root / TRIAL / "trial.sh")
        yield root / TRIAL
        pack(root, disks[0])
        _make_disk(disks[1])
        click.echo("booting")
        _boot(root, disks)


def check_ready(*systems: Path) -> None:
    """Check that machines can be built from these archives, and can run. Raises: ClickException."""
    _check_machine()
    if not all(path.exists() for path in (*systems, WHEELS)):
        raise click.ClickException(f"{BUILD} is incomplete: run `python -m scripts.deploy download` first")
    program("qemu-system-x86_64", "qemu-system-x86")
    program("mke2fs", "e2fsprogs")


def before_boot(trial: Path, commands: str) -> None:
    """Run commands in a chroot, because pip would take minutes under emulation."""
    offline = ["env", "-i", "PATH=/usr/bin:/opt/paxoskv/bin", "PIP_NO_INDEX=1", f"PIP_FIND_LINKS=/{TRIAL}/wheels"]
    output("chroot", trial.parent, *offline, "sh", "-ec", f"cd /{TRIAL}\n{commands}")


def _check_machine() -> None:
    if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
        raise click.ClickException("building the root image needs Linux on x86-64")
    if os.geteuid() != 0:
        raise click.ClickException("building the root image needs root: sudo make test-deploy")


def _build_wheel(directory: Path) -> Path:
    output("env", "-C", ROOT, sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", directory)
    return next(directory.glob("paxoskv-*.whl"))


def fill(root: Path, system: Path) -> None:
    """Unpack Debian, add the scripts, and install paxoskv with the first command in the header of the unit."""
    click.echo("installing paxoskv in the root image")
    trial = root / TRIAL
    shutil.copytree(Path(__file__).with_name("guest"), trial)
    output("tar", "-xf", system, "-C", root)
    (root / "etc/resolv.conf").write_text("")  # mmdebstrap has copied that of the host
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    shutil.copytree(WHEELS, trial / "wheels")
    _build_wheel(trial)
    before_boot(trial, header_blocks((DEPLOY / "paxoskv@.service").read_text())[0].partition("\n")[0])


def pack(root: Path, disk: Path) -> None:
    """Make the file of a disk that holds the folder `root`."""
    _make_disk(disk)
    output("mke2fs", "-q", "-t", "ext4", "-d", root, disk)


def _make_disk(disk: Path) -> None:
    disk.touch()
    os.truncate(disk, DISK_BYTES)


def emulator(root: Path, disks: Sequence[Path], console: Path, kernel_arguments: str) -> list[str]:
    """Return the command that boots the kernel in the folder `root`, with the system on the first disk."""
    command = [
        *("qemu-system-x86_64", "-accel", "tcg", "-no-reboot"),
        # The machine's clock counts instructions, so that a slow or busy host does not cause timeouts in it.
        *("-icount", "shift=0"),
        *("-nodefaults", "-display", "none", "-nic", "none"),
        *("-kernel", str(next(root.glob("boot/vmlinuz-*"))), "-append", f"{KERNEL_ARGUMENTS} {kernel_arguments}"),
        *("-device", "nvme,serial=disks"),
        *("-serial", f"file:{console}"),
    ]
    for number, disk in enumerate(disks, start=1):
        command += ["-drive", f"file={disk},format=raw,if=none,id=disk{number},cache=unsafe"]
        command += ["-device", f"nvme-ns,drive=disk{number},nsid={number}"]
    return command


def _boot(root: Path, disks: tuple[Path, Path]) -> None:
    """Run the machine until it powers off. The first serial port is its console, and the second has our output."""
    console = BUILD / "console.log"
    command = ["timeout", "--foreground", str(TIMEOUT_S), *emulator(root, disks, console, RUN_SCRIPT)]
    command += ["-m", "4G", "-serial", "stdio"]
    last = ""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, errors="replace") as vm:
        assert vm.stdout is not None
        for line in vm.stdout:
            last = line.rstrip()
            click.echo(last)
    if last != PASSED:
        raise click.ClickException(f"the trial did not pass; the machine's console is in {console}")

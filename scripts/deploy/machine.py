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
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from scripts.deploy.files import BUILD, DEPLOY, ROOT, header_blocks, manual_block
from scripts.etcd.tools import Missing, output, program
from scripts.upgrade import PREVIOUS_RELEASE

RELEASE, ITS_PYTHON = "trixie", "3.13"
PYTHON = "3.15"
"""The Python of paxoskv. A machine gets it beside its own, with the commands of the manual."""
DEBIAN = BUILD / f"{RELEASE}.tar"
BASE = BUILD / f"{RELEASE}-base.tar"
"""Stands in for the base image, so that the trial needs no registry."""
LEAN = BUILD / f"{RELEASE}-power.tar"
"""A system without other servers, for machines that boot several times."""
WHEELS = BUILD / "wheels"
CONDA = BUILD / "conda"
"""The program micromamba, and its cache with the packages of that Python."""
# The cloud kernel mounts ext4 on NVMe without an initial RAM disk. Its package demands a tool to make one all the same.
BOOTABLE = "systemd-sysv,dbus,python3-venv,linux-image-cloud-amd64,tiny-initramfs,e2fsprogs,iproute2"
CONTAINERS = "podman,crun,netavark,aardvark-dns,nftables,catatonit,docker-compose,docker-cli"
SYSTEMS = (
    (DEBIAN, "minbase", f"{BOOTABLE},{CONTAINERS},git,openssl,prometheus,nfs-kernel-server"),
    (BASE, "essential", "ca-certificates"),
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
    _download_python()
    shutil.rmtree(WHEELS, ignore_errors=True)
    _download_wheels(ROOT, PYTHON, "fastapi", "uvicorn")
    with tempfile.TemporaryDirectory() as released:
        output("git", "clone", ROOT, released)
        output("git", "-C", released, "checkout", PREVIOUS_RELEASE)
        for python in (ITS_PYTHON, PYTHON):  # It is installed on the first, and a rollback puts it on the second.
            _download_wheels(Path(released), python)
    for own in WHEELS.glob("paxoskv-*"):  # each run builds it from the present sources
        own.unlink()


def _download_python() -> None:
    if (micromamba := shutil.which("micromamba")) is None:
        raise Missing("micromamba is not in the PATH; see https://mamba.readthedocs.io")
    with tempfile.TemporaryDirectory(dir=BUILD) as directory:
        options = ["--yes", f"--root-prefix={CONDA}", f"--prefix={directory}/python", "--channel=conda-forge"]
        variables = {"CONDA_PKGS_DIRS": f"{CONDA}/pkgs", "MAMBA_REGISTER_ENVS": "0"}  # Nothing goes into the home.
        output(micromamba, "create", *options, f"python={PYTHON}", **variables)
    shutil.copy(micromamba, CONDA)


def _download_wheels(sources: Path, python: str, *others: str) -> None:
    """Fetch what it takes to build and install these sources of paxoskv on a version of Python."""
    with tempfile.TemporaryDirectory() as directory:
        options = ["--only-binary=:all:", f"--python-version={python}", f"--constraint={sources}/.ci/constraints.txt"]
        wanted = [f"{_build_wheel(sources, Path(directory))}[certs]", "hatchling", *others]
        output(sys.executable, "-m", "pip", "download", *options, f"--dest={WHEELS}", *wanted)


@contextmanager
def running(script: str, volume: Path | None = None, *, is_installed: bool = True) -> Iterator[Path]:
    """Yield the trial's directory for the block to fill. Then boot the machine, and run a script of guest/ there.

    volume: the file of the second disk, which is blank by default. is_installed: whether the machine has paxoskv.
    Raises: ClickException unless the script succeeds.
    """
    check_ready(DEBIAN, BASE)
    with tempfile.TemporaryDirectory(dir=BUILD) as directory:
        root, system, volume = Path(directory, "root"), Path(directory, "disk"), volume or Path(directory, "volume")
        fill(root, DEBIAN)
        if is_installed:
            install(root / TRIAL)
        (root / TRIAL / script).rename(root / TRIAL / "trial.sh")
        yield root / TRIAL
        pack(root, system)
        _make_disk(volume)
        click.echo("booting")
        _boot(root, system, volume)


def check_ready(*systems: Path) -> None:
    """Check that machines can be built from these archives, and can run. Raises: ClickException."""
    _check_machine()
    if not all(path.exists() for path in (*systems, WHEELS, CONDA)):
        raise click.ClickException(f"{BUILD} is incomplete: run `python -m scripts.deploy download` first")
    program("qemu-system-x86_64", "qemu-system-x86")
    program("mke2fs", "e2fsprogs")


def before_boot(trial: Path, commands: str) -> None:
    """Run commands in a chroot, because pip would take minutes under emulation."""
    offline = f"export PATH=$PATH:/opt/paxoskv/bin PIP_NO_INDEX=1 PIP_FIND_LINKS=/{TRIAL}/wheels"
    _run_in(trial.parent, f"{offline}\ncd /{TRIAL}\n{commands}")


def _run_in(root: Path, commands: str) -> None:
    """Run commands as root of the system in a folder. micromamba needs its /proc, which ends with the commands."""
    enter = ["unshare", f"--root={root}", "--pid", "--fork", "--mount-proc"]
    output(*enter, "env", "-i", "HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "sh", "-ec", commands)


def _check_machine() -> None:
    if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
        raise click.ClickException("building the root image needs Linux on x86-64")
    if os.geteuid() != 0:
        raise click.ClickException("building the root image needs root: sudo make test-deploy")


def _build_wheel(sources: Path, directory: Path) -> Path:
    output("env", "-C", sources, sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", directory)
    return next(directory.glob("paxoskv-*.whl"))


def unpack(root: Path, system: Path) -> None:
    """Unpack Debian into a folder, and add Python with the commands of the manual."""
    root.mkdir(exist_ok=True)
    output("tar", "-xf", system, "-C", root)
    output("cp", "--archive", CONDA, root / "conda")
    offline = "export PATH=$PATH:/conda MAMBA_ROOT_PREFIX=/conda MAMBA_OFFLINE=true"
    _run_in(root, f"{offline}\n{manual_block('deployment.md', 'micromamba')}")
    shutil.rmtree(root / "conda")


def fill(root: Path, system: Path) -> None:
    """Unpack Debian with Python, and add the scripts and the wheels of other packages."""
    click.echo("making the root image")
    unpack(root, system)
    trial = root / TRIAL
    shutil.copytree(Path(__file__).with_name("guest"), trial)
    (root / "etc/resolv.conf").write_text("")  # mmdebstrap has copied that of the host
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    shutil.copytree(WHEELS, trial / "wheels")


def install(trial: Path) -> None:
    """Install paxoskv in the root image, with the first command in the header of the unit."""
    _build_wheel(ROOT, trial)
    before_boot(trial, header_blocks((DEPLOY / "paxoskv@.service").read_text())[0].partition("\n")[0])


def pack(root: Path, disk: Path) -> None:
    """Make the file of a disk that holds the folder `root`."""
    _make_disk(disk)
    output("mke2fs", "-q", "-t", "ext4", "-d", root, disk)


def _make_disk(disk: Path) -> None:
    disk.touch()
    os.truncate(disk, DISK_BYTES)


def emulator(root: Path, system: Path, console: Path, kernel_arguments: str) -> list[str]:
    """Return the command that boots the kernel in the folder `root`, with its system on the disk `system`.

    Attach any other disk with virtio. Linux scans NVMe disks at the same time, and names them in the order of their
    answers, so a second one could become the root.
    """
    return [
        *("qemu-system-x86_64", "-accel", "tcg", "-no-reboot"),
        # The machine's clock counts instructions, so that a slow or busy host does not cause timeouts in it.
        *("-icount", "shift=0"),
        *("-nodefaults", "-display", "none", "-nic", "none"),
        *("-kernel", str(next(root.glob("boot/vmlinuz-*"))), "-append", f"{KERNEL_ARGUMENTS} {kernel_arguments}"),
        *("-drive", f"file={system},format=raw,if=none,id=system,cache=unsafe"),
        *("-device", "nvme,serial=system,drive=system"),
        *("-serial", f"file:{console}"),
    ]


def _boot(root: Path, system: Path, volume: Path) -> None:
    """Run the machine until it powers off. The first serial port is its console, and the second has our output."""
    console = BUILD / "console.log"
    command = ["timeout", "--foreground", str(TIMEOUT_S), *emulator(root, system, console, RUN_SCRIPT)]
    command += ["-drive", f"file={volume},format=raw,if=virtio,cache=unsafe", "-m", "4G", "-serial", "stdio"]
    last = ""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, errors="replace") as vm:
        assert vm.stdout is not None
        for line in vm.stdout:
            last = line.rstrip()
            click.echo(last)
    if last != PASSED:
        raise click.ClickException(f"the trial did not pass; the machine's console is in {console}")

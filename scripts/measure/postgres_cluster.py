"""PostgreSQL with two standbys. A commit waits until the primary and one standby have synced it, as a majority does."""

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import click

from paxoskv.launcher.ports import LOOPBACK, Ports
from scripts.cluster import NODES, wait_for
from scripts.etcd.tools import Missing, output

DEBIAN = Path("/usr/lib/postgresql")
ROLE = "measure"
SETTINGS = {
    "listen_addresses": LOOPBACK,
    "unix_socket_directories": "",
    "fsync": "on",
    "synchronous_commit": "on",
    "synchronous_standby_names": "ANY 1 (*)",
    "jit": "off",  # Compiling a short query takes longer than running it.
    "shared_buffers": "512MB",
    "max_wal_size": "4GB",  # No checkpoint falls into a turn.
    "max_connections": "200",
}


def programs() -> Path:
    """Return the folder of PostgreSQL's programs: the one in the PATH, or else Debian's newest. Raises: Missing."""
    if found := shutil.which("postgres"):
        return Path(found).resolve().parent
    if installed := list(DEBIAN.glob("*/bin/postgres")):
        return max(installed, key=lambda server: float(server.parents[1].name)).parent
    raise Missing(f"postgres is neither in the PATH nor below {DEBIAN}; on Debian: apt install postgresql")


def version() -> str:
    """Return the version of the server. Raises: Missing."""
    return output(programs() / "postgres", "--version").split()[2]


@contextmanager
def postgres_cluster(parent: Path) -> Iterator[str]:
    """Run new servers in a temporary directory below `parent`, and yield the primary's URL. Raises: ClickException."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=".postgres-", dir=parent))).absolute()
        if account := _account():
            os.chown(directory, account["user"], account["group"])
        if subprocess.call(["test", "-w", directory], **account):
            raise click.ClickException(
                f"PostgreSQL refuses to run as root, and the user nobody cannot enter {parent}. Choose another --dir"
            )
        ports = Ports()
        stack.callback(ports.release)
        primary, *standbys = (directory / str(node) for node in NODES)
        _run("initdb", f"--pgdata={primary}", f"--username={ROLE}", "--auth=trust", "--locale=C", "-EUTF8", "--no-sync")
        url = stack.enter_context(_server(primary, ports.take()))
        for standby in standbys:
            _run("pg_basebackup", f"--dbname={url}", f"--pgdata={standby}", "-R", "--checkpoint=fast", "--no-sync")
            stack.enter_context(_server(standby, ports.take()))
        voters = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        wait_for("the standbys of PostgreSQL", lambda: int(ask(url, voters)) == len(standbys))
        yield url


def ask(url: str, query: str) -> str:
    """Return the answer to a query. Raises: ClickException."""
    return _run("psql", f"--dbname={url}", "--no-psqlrc", "--tuples-only", "--no-align", f"--command={query}").strip()


@contextmanager
def _server(data: Path, port: int) -> Iterator[str]:
    url, log = f"postgresql://{ROLE}@{LOOPBACK}:{port}/postgres", data.with_suffix(".log")
    flags = [f"--{name}={value}" for name, value in (SETTINGS | {"port": str(port)}).items()]
    command = [str(programs() / "postgres"), "-D", str(data), *flags]
    with (
        log.open("w") as file,
        subprocess.Popen(command, stdout=file, stderr=file, cwd="/", start_new_session=True, **_account()) as server,
    ):

        def is_ready() -> bool:
            if server.poll() is not None:
                raise click.ClickException(f"PostgreSQL ended with {server.returncode}:\n{log.read_text()}")
            return subprocess.call([programs() / "pg_isready", "--quiet", f"--dbname={url}"]) == 0

        try:
            wait_for("PostgreSQL", is_ready, pause_s=0.05)
            yield url
        finally:
            server.send_signal(signal.SIGQUIT)  # Unlike SIGKILL, this ends its children and frees its shared memory.


def _run(name: str, *arguments: str) -> str:
    command = [str(programs() / name), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd="/", **_account())
    if done.returncode:
        raise click.ClickException(f"{' '.join(command)} ended with {done.returncode}:\n{done.stderr}")
    return str(done.stdout)


def _account() -> dict[str, Any]:
    """Return the arguments with which root starts a process as nobody. Other users need none."""
    if os.geteuid():
        return {}
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}

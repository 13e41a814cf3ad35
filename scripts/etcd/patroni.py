"""Three Patronis with a real PostgreSQL keep their state in paxoskv, while primaries and nodes of paxoskv are killed.

A thread tries all the time to insert a row into each of the three databases, which only a primary accepts. A second
primary shows as a database that accepts a row out of turn. A failover without a cause shows as a primary that refuses
a row, as a new leader key, or as a new timeline of PostgreSQL.
"""

from __future__ import annotations

import base64
import os
import secrets
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import groupby
from pathlib import Path
from string import Template

import click

from scripts.cluster import NODES, Cluster, free_base, http_endpoint, wait_for
from scripts.etcd.run import Outcomes, Run
from scripts.etcd.servers import call, servers
from scripts.etcd.tools import HERE, Missing, python_with

TTL_S = 20
"""The life of the leader key: the least that Patroni allows."""
USER = "nobody" if os.geteuid() == 0 else None
"""PostgreSQL refuses to run as root."""
PASSWORD = secrets.token_hex()
LEADER_KEY = base64.b64encode(b"/service/demo/leader").decode()


class Database:
    """One Patroni and its PostgreSQL. variables: more settings of Patroni, as environment variables."""

    def __init__(self, number: int, run: Run, python: Path, base_port: int, **variables: str) -> None:
        self.name = f"pg{number}"
        log_format = f"%(asctime)s {self.name} %(levelname)s %(message)s"
        self._variables = {"PATH": os.defpath, "PATRONI_LOG_FORMAT": log_format, **variables}
        self._python, self._log, self._programs = python, run.log, _postgresql()
        self._port = base_port + 10 + number
        self._directory = run.directory / self.name
        self._directory.mkdir(0o700)
        configuration = Template((HERE / "patroni.yml").read_text()).substitute(
            name=self.name,
            endpoints=",".join(http_endpoint(node, base_port) for node in NODES),
            port=self._port,
            api_port=self._port + 10,
            programs=self._programs,
            directory=self._directory,
            ttl_s=TTL_S,
            password=PASSWORD,
        )
        (self._directory / "patroni.yml").write_text(configuration)
        if USER:
            shutil.chown(self._directory, USER)
        self.start()

    def start(self) -> None:
        """Start Patroni, which starts PostgreSQL."""
        self._patroni = subprocess.Popen(
            [self._python, "-m", "patroni", "patroni.yml"],
            cwd=self._directory,
            env=self._variables,
            user=USER,
            stdout=self._log,
            stderr=subprocess.STDOUT,
        )

    def kill(self) -> None:
        """End both at once, as the loss of their machine would. The leader key stays until its lease expires."""
        self._patroni.kill()
        self._patroni.wait()
        pid_file = self._directory / "data/postmaster.pid"
        with suppress(FileNotFoundError, ProcessLookupError):  # it is not running
            # SIGQUIT also ends the backends, without a checkpoint. The pid is negative in single-user mode.
            os.kill(abs(int(pid_file.read_text().split()[0])), signal.SIGQUIT)
            wait_for(f"the end of {self.name}", lambda: not pid_file.exists())

    def sql(self, statement: str) -> str | None:
        """Return the result of a statement, or None if the database is down or refuses it."""
        command = [str(self._programs / "psql"), f"postgresql://postgres@127.0.0.1:{self._port}", "-XAtc", statement]
        done = subprocess.run(command, env={"PGPASSWORD": PASSWORD}, capture_output=True, text=True, check=False)
        return None if done.returncode else done.stdout.strip()


class Trial:
    """The faults, and what must hold during them."""

    def __init__(self, databases: list[Database]) -> None:
        self._databases = databases
        self._primaries = [self._await_primary()]
        self._inserts: list[tuple[Database, bool]] = []
        self._primaries[0].sql("create table beats (at timestamptz)")
        self._await_replicas()

    def insert_until(self, finished: threading.Event) -> None:
        """Record which databases accept rows."""
        while not finished.wait(0.2):
            for database in self._databases:
                self._inserts.append((database, database.sql("insert into beats values (now())") is not None))

    def kill_primary(self) -> None:
        """Another database must take over, and the old primary must come back as a replica."""
        old, began = self._primaries[-1], time.monotonic()
        old.kill()
        self._primaries.append(self._await_primary())
        click.echo(f"  {self._primaries[-1].name} took over from {old.name} after {time.monotonic() - began:.0f} s")
        old.start()
        self._await_replicas()
        self._check_primaries()

    @contextmanager
    def no_failover(self, endpoint: str) -> Iterator[None]:
        """The primary must keep its key and accept every row, in the block and for longer than a lease afterwards."""
        primary, first = self._primaries[-1], len(self._inserts)
        key = call(endpoint, "kv/range", key=LEADER_KEY)["kvs"]
        yield
        time.sleep(TTL_S + 5)
        accepted = [accepted for database, accepted in self._inserts[first:] if database is primary]
        _expect("the primary accepted every row", set(accepted), {True})
        _expect("the leader key", call(endpoint, "kv/range", key=LEADER_KEY).get("kvs"), key)
        self._await_replicas()
        self._check_primaries()
        click.echo(f"  {primary.name} stayed the primary and accepted all {len(accepted)} rows")

    def _check_primaries(self) -> None:
        writers = [name for name, _ in groupby(database.name for database, accepted in self._inserts if accepted)]
        _expect("the databases that accepted rows, in order", writers, [primary.name for primary in self._primaries])
        timeline = self._primaries[-1].sql("select left(pg_walfile_name(pg_current_wal_lsn()), 8)")
        _expect("the timeline, which counts promotions", timeline, f"{len(self._primaries):08X}")

    def _await_primary(self) -> Database:
        def primaries() -> list[Database]:
            return [database for database in self._databases if database.sql("select pg_is_in_recovery()") == "f"]

        return wait_for("a primary", primaries, 120)[0]

    def _await_replicas(self) -> None:
        streaming = "select count(*) from pg_stat_replication where state = 'streaming' and replay_lsn is not null"
        wait_for("two replicas", lambda: self._primaries[-1].sql(streaming) == "2", 180)


def install(run: Run, version: str) -> Path:
    """Return a Python with this version of Patroni. Raises: Missing."""
    _postgresql()
    run.directory.chmod(0o755)
    # Not in build/etcd, which USER may be unable to reach.
    return python_with(f"patroni[etcd3]=={version} psycopg2-binary", run.directory / "patroni")


def suite(run: Run) -> Outcomes:
    """Run the trial. Raises: ClickException at the first thing that does not hold."""
    python = install(run, "4.1.5")
    base_port = run.base_port or free_base(23)  # the databases use the ports from 11 to 23 above it
    with servers(run.server, run.directory, base_port) as running, ExitStack() as stack:
        databases = []
        for number in NODES:
            databases.append(Database(number, run, python, base_port))
            stack.callback(databases[-1].kill)
        trial, finished = Trial(databases), threading.Event()
        inserting = stack.enter_context(ThreadPoolExecutor()).submit(trial.insert_until, finished)
        stack.callback(finished.set)
        wait_for("the first row", lambda: databases[0].sql("select 1 from beats limit 1"))
        outcomes: Outcomes = {}
        for step in _steps(trial, running.paxoskv, base_port):
            click.echo(f"patroni: {step}")
            outcomes[step] = "passed"
        finished.set()
        inserting.result()
    return outcomes


def _steps(trial: Trial, cluster: Cluster | None, base_port: int) -> Iterator[str]:
    """Yield the name of each step, then do it. The nodes of a real etcd are left alone."""
    yield "kill the primary"
    trial.kill_primary()
    if cluster is None:
        return

    yield "kill the leader of paxoskv"
    leader = cluster.verb("status")["leader"]
    others = [node for node in NODES if node != leader]
    with trial.no_failover(http_endpoint(others[0], base_port)):
        cluster.verb("kill", str(leader))
    cluster.verb("start", str(leader))

    yield "kill and start the other nodes in turn, so that every Patroni has lost its node"
    with trial.no_failover(http_endpoint(leader, base_port)):
        for node in others:
            cluster.verb("kill", str(node))
            time.sleep(5)
            cluster.verb("start", str(node))

    yield "replace a node of paxoskv"
    with trial.no_failover(http_endpoint(others[0], base_port)):
        cluster.verb("replace", str(leader))

    yield "kill the primary and the leader of paxoskv together"
    cluster.verb("kill", str(cluster.verb("status")["leader"]))
    trial.kill_primary()


def _expect(what: str, seen: object, expected: object) -> None:
    if seen != expected:
        raise click.ClickException(f"{what}: expected {expected}, saw {seen}")


def _postgresql() -> Path:
    """Return the folder of PostgreSQL's programs. Raises: Missing."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if found is None:
        raise Missing("initdb is not in the PATH; on Debian: apt install postgresql")
    return Path(found).resolve().parent

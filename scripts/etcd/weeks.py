"""Real clients keep their logins, locks and watches for three weeks, while the nodes restart and others write.

All clocks of the node processes skip six hours at a time, and then each client does one round of its work. The clients
stay on the true clock. So do leases, because a leader does not count the time in which it has not heard from a quorum.

A client program does a round for each line of its input, and answers "ok". The line lists the endpoints that have
restarted since the last round. At the end of its input, the program releases what it holds and exits with 0.
"""

from __future__ import annotations

import base64
import os
import secrets
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, suppress
from functools import partial
from operator import methodcaller
from pathlib import Path
from typing import Any, Protocol
from unittest.mock import patch

import click

from paxoskv.verification.testbed.shim.library import Page, prepare
from scripts.cluster import NODES, cluster, free_base, http_endpoint, wait_for
from scripts.etcd import patroni
from scripts.etcd.run import Outcomes, Run
from scripts.etcd.servers import call
from scripts.etcd.tools import HERE, Missing, compile_go

DAYS = 21
DAY_S = 24 * 3600
ROUNDS_PER_DAY = 4
ROUND_S = DAY_S // ROUNDS_PER_DAY
TTL_S = 30
"""Of the sessions that Go's client renews by itself. Patroni's is shorter."""
LOCK_TTL_S = 600
"""Of the locks that are renewed only in a round, which may wait for a client that fails."""
WRITES_PER_ROUND = 20
KEYS_PER_WRITE = 100
"""In all, there are more changes than a node keeps in its history by default."""
PATIENCE_S = 60
USER, PASSWORD = "app", secrets.token_hex()


class Nodes:
    """A cluster with authentication, whose processes share a clock that can skip time."""

    def __init__(self, run: Run, stack: ExitStack) -> None:
        shim = prepare(run.directory)
        if shim.trouble:
            raise Missing(f"the clocks of the nodes cannot be moved: {shim.trouble}")
        self._page, self._skipped_s = Page(run.directory / "clocks"), 0
        stack.callback(self._page.close)
        self._variables = shim.environment(self._page.path, run.directory)
        self.base_port = run.base_port or free_base(23)  # the databases use the ports from 11 to 23 above it
        self.endpoints = [http_endpoint(node, self.base_port) for node in NODES]
        with self._on_their_clock():
            self._cluster = stack.enter_context(cluster(run.directory, base_port=self.base_port))
        self._enable_authentication()

    def call(self, method: str, **fields: object) -> Any:
        """Call a method with the token of this round. Raises: OSError."""
        return call(self.endpoints[0], method, token=self._token, **fields)

    def skip_round(self) -> None:
        """Let the time of a round pass, and wait until every node serves. Timeouts may have caused an election."""
        self._skipped_s += ROUND_S
        self._page.skip_to(self._skipped_s)
        self._log_in()
        for endpoint in self.endpoints:
            wait_for(f"a read at {endpoint}", partial(call, endpoint, "kv/range", token=self._token, key=_encoded("k")))

    def write(self) -> None:
        """Change keys that no client watches."""
        puts = [{"request_put": {"key": _encoded(f"other/{number}")}} for number in range(KEYS_PER_WRITE)]
        for _ in range(WRITES_PER_ROUND):
            self.call("kv/txn", success=puts)

    def restart(self, node: int, how: signal.Signals) -> str:
        """End a node with a signal and start it again. Return its endpoint."""
        self._cluster.stop(node, signal_number=how)
        with self._on_their_clock():
            self._cluster.verb("start", str(node))
        return http_endpoint(node, self.base_port)

    def check_clocks(self) -> None:
        """Raises: ClickException unless every node has seen all the skipped time."""
        ahead_s = [row.get("clock_ahead_s", 0) for row in self._cluster.verb("status")["nodes"]]
        if min(ahead_s) < self._skipped_s - PATIENCE_S:
            raise click.ClickException(f"the clocks of the nodes are {ahead_s} s ahead, not {self._skipped_s} s")

    def _on_their_clock(self) -> AbstractContextManager[object]:
        """Processes that start in this block get the clock of the nodes."""
        return patch.dict(os.environ, self._variables)

    def _enable_authentication(self) -> None:
        send = partial(call, self.endpoints[0])
        for name in ("root", USER):
            send("auth/user/add", name=name, password=PASSWORD)
            send("auth/role/add", name=name)
            send("auth/user/grant", user=name, role=name)
        every_key = {"permType": "READWRITE", "key": _encoded("\0"), "range_end": _encoded("\0")}
        send("auth/role/grant", name=USER, perm=every_key)
        send("auth/enable")
        self._log_in()

    def _log_in(self) -> None:
        """Get a new token, so that only the clients show whether an old one lasts."""
        log_in = partial(call, self.endpoints[0], "auth/authenticate", name=USER, password=PASSWORD)
        self._token: str = wait_for("a login", log_in)["token"]


class Client(Protocol):
    """Something that must keep running. Its methods raise ClickException if it does not."""

    def work(self, restarted: str) -> None:
        """Do a round. restarted: the endpoint of a node that has restarted since the last one, or nothing."""

    def finish(self) -> None:
        """Do the last checks."""


class Program:
    """A client program."""

    def __init__(self, run: Run, stack: ExitStack, *command: str | Path) -> None:
        self._process = subprocess.Popen(
            command, bufsize=0, env={}, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=run.log
        )
        stack.enter_context(self._process)
        stack.callback(self._process.kill)

    def work(self, restarted: str) -> None:
        """Send a line and await the answer."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        with suppress(BrokenPipeError):  # the missing answer reports it
            self._process.stdin.write(f"{restarted}\n".encode())
        if not select.select([self._process.stdout], [], [], PATIENCE_S)[0]:
            raise click.ClickException(f"the program did not answer within {PATIENCE_S} s")
        if self._process.stdout.readline() != b"ok\n":
            raise click.ClickException("the program has ended")

    def finish(self) -> None:
        """End the input and await the exit."""
        with suppress(subprocess.TimeoutExpired):  # the exit code is then None
            self._process.communicate(timeout=PATIENCE_S)
        if self._process.returncode != 0:
            raise click.ClickException("the program could not hand over what it held")


class Patroni:
    """A primary and a replica. Patroni works without being asked, so a round only looks at the result."""

    def __init__(self, run: Run, stack: ExitStack, nodes: Nodes) -> None:
        python, self._nodes = patroni.install(run, "4.0.7"), nodes
        login = {"PATRONI_ETCD3_USERNAME": USER, "PATRONI_ETCD3_PASSWORD": PASSWORD}
        login["PATRONI_ETCD3_HOSTS"] = ",".join(nodes.endpoints)  # without it, Patroni ignores the other two
        self._databases = []
        for number in (1, 2):
            database = patroni.Database(number, run, python, nodes.base_port, **login)
            stack.callback(database.kill)
            self._databases.append(database)
            wait_for(f"the start of {database.name}", partial(database.sql, "select 1"), 180)
        self._databases[0].sql("create table beats (at timestamptz)")
        self._first = self._state()

    def work(self, restarted: str) -> None:
        """Check that the leader key is the same, that no database has restarted, and that the primary accepts a row."""
        if (state := self._state()) != self._first:
            raise click.ClickException(f"the leader key and the start times were {self._first}, and are {state}")
        if self._databases[0].sql("insert into beats values (now())") is None:
            raise click.ClickException("the primary refused a row")

    def finish(self) -> None:
        """Check that the replica has all rows."""
        primary, replica = (partial(database.sql, "select count(*) from beats") for database in self._databases)
        wait_for("all rows at the replica", lambda: replica() == primary())

    def _state(self) -> list[object]:
        leader = self._nodes.call("kv/range", key=patroni.LEADER_KEY).get("kvs")
        return [leader, *(one.sql("select pg_postmaster_start_time()") for one in self._databases)]


def suite(run: Run) -> Outcomes:
    """Run all clients side by side on one cluster."""
    if run.server != "paxoskv":
        raise Missing("the clocks of etcd cannot be moved, because Go does not read them through the C library")
    with ExitStack() as stack:
        nodes = Nodes(run, stack)
        clients = {name: start() for name, start in _clients(run, stack, nodes).items() if run.only in name}
        outcomes: Outcomes = dict.fromkeys(clients, "passed")

        def each(when: str, act: Callable[[Client], None]) -> None:
            for name in [name for name in clients if outcomes[name] == "passed"]:
                try:
                    act(clients[name])
                except click.ClickException as error:
                    click.echo(f"weeks: {name}, {when}: {error.message}")
                    outcomes[name] = "failed"

        each("at the start", lambda client: client.work(""))
        for day in range(1, DAYS + 1):
            for _ in range(ROUNDS_PER_DAY):
                nodes.write()
                nodes.skip_round()
                each(f"on day {day}", lambda client: client.work(""))
            endpoint = nodes.restart(NODES[day % len(NODES)], signal.SIGKILL if day % 2 else signal.SIGTERM)
            each(f"after the restart of day {day}", methodcaller("work", endpoint))
        nodes.check_clocks()
        time.sleep(TTL_S + 5)  # a lease whose renewals have stopped expires
        each("a TTL after the last day", lambda client: client.work(""))
        each("at the end", lambda client: client.finish())
    return outcomes


def _clients(run: Run, stack: ExitStack, nodes: Nodes) -> dict[str, Callable[[], Client]]:
    """Return a function that starts it for each client."""

    def in_go() -> Client:
        program = compile_go(HERE / "weeks.go", "build")
        return Program(run, stack, program, USER, PASSWORD, str(TTL_S), *nodes.endpoints)

    def in_python(library: str, endpoint: str) -> Client:
        program = (sys.executable, "-P", HERE / "weeks_clients.py", library)
        return Program(run, stack, *program, USER, PASSWORD, str(LOCK_TTL_S), endpoint)

    return {
        "go": in_go,
        "aetcd": partial(in_python, "aetcd", nodes.endpoints[1]),
        "etcd3gw": partial(in_python, "etcd3gw", nodes.endpoints[2]),
        "patroni": partial(Patroni, run, stack, nodes),
    }


def _encoded(key: str) -> str:
    return base64.b64encode(key.encode()).decode()

"""Checks of our own with three real clients: etcdctl, Go's package concurrency, and Node's etcd3."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from scripts.etcd.run import Outcomes, Run
from scripts.etcd.tools import BUILD, HERE, compile_go, output, program

ETCDCTL_SESSION = {
    "get fruit -w json": r'"revision":1\b',
    "put fruit/apple red": r"^OK",
    "put fruit/pear green": r"^OK",
    "put fruit/apple yellow --prev-kv": r"^OK\nfruit/apple\nred",
    "get fruit/ --prefix --print-value-only": r"^yellow\ngreen\n$",
    "get fruit/ --prefix --sort-by MODIFY --limit 1": r"^fruit/pear\ngreen\n$",
    "get fruit/ --prefix --limit 1 -w json": r'"more":true,"count":2',
    "get fruit/apple --rev 2": r"\nred",
    "compact 3": r"compacted revision 3",
    "get fruit/pear --rev 2": r"required revision has been compacted",
    "watch fruit/pear --rev 2": r"required revision has been compacted",
    "get fruit/pear --rev 99": r"required revision is a future revision",
    "endpoint hashkv --cluster --rev 4": r".*, ([1-9]\d*)\n(.*, \1\n){2}",
    "del fruit/ --prefix": r"^2\n$",
    "lease grant 600": r"granted with TTL\(600s\)",
    "lease list": r"^found 1 leases",
    "put a b --lease 123456": r"requested lease not found",
    "lock door echo inside": r"^inside",
    "member list": r"(.*, started, .*http://127.0.0.1:\d+, false\n){3}",
    "endpoint health --cluster": r"(.* is healthy.*\n){3}",
    "endpoint status --cluster": r"B, true, false, ",
    "defrag --cluster": r"(Finished defragmenting.*\n){3}",
    "alarm list": r"^$",
    "user add root:root-password": r"User root created",
    "user add ann:ann-password": r"User ann created",
    "role add grocer": r"Role grocer created",
    "role grant-permission grocer readwrite fruit/ --prefix": r"Role grocer updated",
    "user grant-role ann grocer": r"Role grocer is granted to user ann",
    "auth enable": r"Authentication Enabled",
    "put fruit/plum blue": r"user name is empty",
    "put fruit/plum blue --user ann:wrong": r"authentication failed",
    "put fruit/plum blue --user ann:ann-password": r"^OK",
    "put bread brown --user ann:ann-password": r"permission denied",
    "auth disable --user root:root-password": r"Authentication Disabled",
    "get fruit/plum": r"\nblue",
}
"""Arguments, and a pattern for the output, in order."""


def etcdctl(run: Run) -> Outcomes:
    """Type a session at the three nodes in turn. etcd's end-to-end tests mostly use a single node."""
    command = program("etcdctl", "etcd-client")
    outcomes: Outcomes = {}
    with run.servers() as running:
        for number, (line, pattern) in enumerate(ETCDCTL_SESSION.items()):
            endpoint = running.endpoints[number % len(running.endpoints)]
            # A login counts as dialling. On a busy machine it can take longer than the default of 2 s.
            _, printed = run.execute(
                command, f"--endpoints={endpoint}", "--dial-timeout=10s", *shlex.split(line), within_s=30
            )
            outcomes[line] = "passed" if re.search(pattern, printed) else "failed"
    return outcomes


def concurrency(run: Run) -> Outcomes:
    """Mutex, election and software transactional memory, on grpc-go."""
    return _checks_of(run, compile_go(HERE / "concurrency.go", "build"))


def node(run: Run) -> Outcomes:
    """Keys, watches, leases, locks and elections, on grpc-js."""
    command, modules = program("node", "nodejs"), BUILD / "node/node_modules"
    if not (modules / "etcd3").exists():
        output(
            program("npm", "npm"),
            "install",
            "--ignore-scripts",
            "--no-audit",
            "--prefix",
            modules.parent,
            "etcd3@1.1.2",
        )
    return _checks_of(run, command, HERE / "client.js", NODE_PATH=str(modules))


def _checks_of(run: Run, *command: str | Path, **variables: str) -> Outcomes:
    """Run a program that lists its checks when it has no arguments, and else takes a check and endpoints."""
    outcomes: Outcomes = {}
    with run.servers() as running:
        for name in sorted(output(*command, **variables).split()):
            succeeded, _ = run.execute(*command, name, *running.endpoints, within_s=60, **variables)
            outcomes[name] = "passed" if succeeded else "failed"
    return outcomes

"""Calls from Python: our clients beside the usual clients of etcd, ZooKeeper, NATS and one Redis."""

from __future__ import annotations

import socket
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from importlib.util import find_spec
from pathlib import Path

from paxoskv.launcher.ports import LOOPBACK, Ports
from scripts.cluster import NODES, cluster, wait_for
from scripts.etcd.servers import etcd_cluster
from scripts.etcd.tools import Missing, program
from scripts.measure import nats_cluster
from scripts.measure.etcd_flags import ETCD_FLAGS
from scripts.measure.loads import etcd_label
from scripts.measure.results import OURS, Table
from scripts.measure.rigs import HERE, _process, _read_line

ROUNDS = 3
RIVALS = ("etcd", "zookeeper", "nats", "redis")
CONTENDERS = 4
FREE = "take and release a free lock"
ROWS = {
    "put": ("put", 1),
    "get": ("get", 1),
    FREE: ("lock", 1),
    "one lock among four processes": ("lock", CONTENDERS),
    "try a lock that is taken": ("refuse", 1),
}
"""The operation of each row, and how many processes repeat it."""
AWAITED_ROWS = {"put, with the asyncio client": "put", "get, with the asyncio client": "get"}
"""The rows of our asyncio client, each with the row that supplies its operation and the figures of the rivals."""
CLIENTS = {"etcd": "aetcd", "zookeeper": "kazoo", "nats": "nats", "redis": "redis"}
PACKAGES = CLIENTS | {"nats": "nats-py"}
ZOOKEEPER = Path("/usr/share/java/zookeeper.jar")

Loads = Sequence["subprocess.Popen[str]"]


def measure(parent: Path, rounds: int, seconds: float, etcd: str, rivals: Sequence[str] = RIVALS) -> Table:
    """Return the calls per second of each store. All run at once, and take turns."""
    require_programs(rivals)
    labels = {OURS: OURS, "zookeeper": "kazoo on ZooKeeper", "redis": "redis-py on one Redis"}
    labels["etcd"] = f"aetcd on {etcd_label(etcd)}" if "etcd" in rivals else ""
    labels["nats"] = f"nats-py on NATS {nats_cluster.version()}" if "nats" in rivals else ""
    table = Table({side: labels[side] for side in (OURS, *rivals)}, title="per second")
    table.rows = {row: {side: [] for side in table.labels} for row in ROWS | AWAITED_ROWS}
    with ExitStack() as stack:
        endpoints = {side: _start(stack, side, parent, etcd) for side in table.labels}
        loads = {side: _loads(stack, side, endpoints[side], CONTENDERS) for side in table.labels}
        awaited = _loads(stack, "paxoskv-asyncio", endpoints[OURS], 1)
        for number in range(1 + rounds):  # the first round warms up, which Java needs most
            for side, processes in loads.items():
                rates = {row: _turn(processes[:count], op, seconds) for row, (op, count) in ROWS.items()}
                for row, like in AWAITED_ROWS.items():
                    rates[row] = _turn(awaited, ROWS[like][0], seconds) if side == OURS else rates[like]
                for row, rate in rates.items() if number else ():
                    table.rows[row][side].append({"value": float(f"{rate:.4g}")})
    return table


def require_programs(rivals: Sequence[str]) -> None:
    """Check that ZooKeeper, NATS, Redis and the rivals' clients are installed, as far as needed. Raises: Missing."""
    if "zookeeper" in rivals and not ZOOKEEPER.exists():
        raise Missing(f"there is no {ZOOKEEPER}; on Debian: apt install zookeeper")
    if "nats" in rivals:
        nats_cluster.version()
    if "redis" in rivals:
        program("redis-server", "redis-server")
    if lacking := [PACKAGES[rival] for rival in rivals if find_spec(CLIENTS[rival]) is None]:
        raise Missing(f"the clients of the rivals are not installed: pip install {' '.join(lacking)}")


def _turn(processes: Loads, operation: str, seconds: float) -> float:
    for process in processes:
        print(operation, seconds, file=process.stdin, flush=True)
    return sum(float(_read_line(process)) for process in processes)


def _loads(stack: ExitStack, side: str, endpoints: str, count: int) -> Loads:
    command = sys.executable, str(HERE / "lock_load.py"), side, endpoints
    processes = [stack.enter_context(_process(*command)) for _ in range(count)]
    for process in processes:
        _read_line(process)
    return processes


def _start(stack: ExitStack, side: str, parent: Path, etcd: str) -> str:
    """Run a store until the stack closes. Return where its client connects, which for a rival is the leader."""
    if side == OURS:
        return stack.enter_context(cluster(parent)).endpoints
    if side == "etcd":
        return stack.enter_context(etcd_cluster(parent, etcd, len(NODES), flags=ETCD_FLAGS)).leader
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=f".{side}-", dir=parent)))
    if side == "redis":
        return _redis(stack, directory)
    return (_zookeeper if side == "zookeeper" else nats_cluster.start)(stack, directory, _ports(stack))


def _ports(stack: ExitStack) -> Ports:
    ports = Ports()
    stack.callback(ports.release)
    return ports


def _redis(stack: ExitStack, directory: Path) -> str:
    """Run one Redis until the stack closes, and return its address."""
    port = _ports(stack).take()
    flags = "--bind", LOOPBACK, "--port", str(port), "--dir", str(directory), "--logfile", "redis.log"
    stack.enter_context(_process(program("redis-server", "redis-server"), *flags))
    wait_for("Redis", lambda: b"PONG" in _ask(port, b"PING\r\n"))
    return f"{LOOPBACK}:{port}"


def _zookeeper(stack: ExitStack, directory: Path, ports: Ports) -> str:
    members = [f"server.{node}={LOOPBACK}:{ports.take()}:{ports.take()}" for node in NODES]
    served = [ports.take() for _ in NODES]
    for node, port in zip(NODES, served, strict=True):
        (data := directory / str(node)).mkdir()
        (data / "myid").write_text(str(node))
        own = [f"dataDir={data}", f"clientPort={port}", f"clientPortAddress={LOOPBACK}", "admin.enableServer=false"]
        (data / "zoo.cfg").write_text("\n".join(["tickTime=2000", "initLimit=30", "syncLimit=10", *own, *members]))
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        stack.enter_context(_process(program("java", "zookeeper"), "-cp", str(ZOOKEEPER), main, str(data / "zoo.cfg")))
    leader = wait_for("ZooKeeper", lambda: next((one for one in served if b"Mode: leader" in _ask(one, b"srvr")), None))
    return f"{LOOPBACK}:{leader}"


def _ask(port: int, question: bytes) -> bytes:
    """Return the start of a server's answer, or nothing if it does not listen yet."""
    with suppress(OSError), socket.create_connection((LOOPBACK, port), timeout=5) as connection:
        connection.sendall(question)
        return connection.recv(4096)
    return b""

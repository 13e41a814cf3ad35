"""The addresses, folders and command lines that the recorded cluster and its replays have in common."""

from __future__ import annotations

from collections.abc import Mapping

FOUNDERS = (1, 2, 3)
OLD, NEW = 3, 4
"""Node 4 replaces node 3, on the same machine."""
SUCCESSORS = (1, 2, NEW)
FIRST, RESTORED = "first", "restored"
"""The tokens of the cluster that is bootstrapped, and of the one that is restored from its last backup."""
ALONE = "alone"
"""The token with which each founder is a cluster of its own."""
SLOW_TIMERS = {"heartbeat_s": 0.5, "election_timeout_s": 8.0, "election_jitter_s": 4.0}
"""An emulated leader can be busy for seconds, while the clock of an idle follower runs at full speed."""


def machine_of(node: int) -> int:
    """Return the number of a node's machine."""
    return OLD if node == NEW else node


def host(node: int) -> str:
    """Return the address of a node. It is not its machine's main one, so that the host can take it for the replays."""
    return f"10.0.1.{machine_of(node)}"


def endpoints(*nodes: int) -> str:
    """Return where these nodes serve clients."""
    return ",".join(f"{host(node)}:{7304 if node == NEW else 7301}" for node in nodes)


def directory(token: str, node: int) -> str:
    """Return the name of a node's data directory."""
    return f"{token}{node}"


def own_prefix(node: int) -> bytes:
    """Return the prefix of the keys that a node gets while it is a cluster of its own."""
    return f"{directory(ALONE, node)}/".encode()


def node_command(token: str, node: int, timers: Mapping[str, float]) -> str:
    """Return the command that runs a node. Its ballast is small, because each replay copies it."""
    identity = f"--join {_peer(1)} --listen-peer {_peer(NEW)}" if node == NEW else _founder(token, node)
    flags = " ".join(f"--{key.replace('_', '-')} {value}" for key, value in timers.items())
    ports = f"--insecure --listen-client {endpoints(node)} --listen-http none"
    return f"node --dir {directory(token, node)} {identity} {ports} --ballast-bytes 65536 {flags}"


def replace_command(timeout_s: float) -> str:
    """Return the command that replaces the old node with the new one."""
    patience = f"--timeout {timeout_s} --wait {timeout_s}"
    return f"member replace {OLD} {NEW}={_peer(NEW)} --endpoints {endpoints(1, 2)} {patience}"


def restore_command(backup: str, node: int) -> str:
    """Return the command that restores a node."""
    founder = f"--dir {directory(RESTORED, node)} {_founder(RESTORED, node)}"
    return f"restore {backup} {founder}"


def _founder(token: str, node: int) -> str:
    members = ",".join(f"{one}={_peer(one)}" for one in ([node] if token == ALONE else FOUNDERS))
    return f"--node {node} --cluster {members} --cluster-token {token}"


def _peer(node: int) -> str:
    return f"{host(node)}:{7404 if node == NEW else 7401}"

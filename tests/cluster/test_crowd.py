"""A thousand clients arrive at once with TLS, while followers restart and their lookups are slow (R33, R35)."""

from __future__ import annotations

import signal
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from paxoskv.launcher.ports import PEER_PORT_OFFSET
from paxoskv.verification.testbed.shim.library import Page, prepare
from scripts.cluster import NODES, cluster, wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.long, pytest.mark.linux]

CLIENTS, PROCESSES = 1000, 10
LOOKUP_MS = 5000
"""Longer than the election timeout, so a leader that waited for a lookup would be replaced."""
VISITORS = """
import asyncio, contextlib, sys, paxoskv, uvloop
endpoints, certs, count = sys.argv[1:]
tls = paxoskv.tls_context(f"{certs}/ca.pem", f"{certs}/client-admin.pem", f"{certs}/client-admin.key")

async def add(stack):
    kv = await stack.enter_async_context(paxoskv.connect(endpoints, timeout_s=40, ssl=tls))
    return (await kv.incr("visits")).value

async def main():
    async with contextlib.AsyncExitStack() as stack:
        print(*await asyncio.gather(*(add(stack) for _ in range(int(count)))))

uvloop.run(main())
"""


def crowd(nodes):
    """Let all clients connect at once and add one. Return the sums that they saw."""
    command = [sys.executable, "-c", VISITORS, nodes.endpoints, nodes.directory / "certs", str(CLIENTS // PROCESSES)]
    with ExitStack() as stack:
        groups = [stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE)) for _ in range(PROCESSES)]
        return [int(word) for group in groups for word in group.stdout.read().split()]


def test_everybody_is_served_and_the_leader_stays(tmp_path):
    shim = prepare(tmp_path)
    if shim.trouble:
        pytest.skip(shim.trouble)
    with closing(Page(tmp_path / "page")) as page, cluster(tmp_path, "--tls") as nodes:

        def start(node):
            peers = [f"{one}=localhost:{nodes.base_port + PEER_PORT_OFFSET + one}" for one in NODES if one != node]
            variables = [f"{name}={value}" for name, value in shim.environment(page.path, nodes.data(node)).items()]
            nodes.start(node, f"--routes={','.join(peers)}", "--election-timeout-s=3", wrapper=["env", *variables])

        def ballots():
            wait_for("healthy nodes", lambda: all(row["healthy"] for row in nodes.status()["nodes"]))
            return [row["ballot"] for row in nodes.status()["nodes"]]

        nodes.stop(*NODES)
        for node in NODES:
            start(node)
        before, leader, sums = ballots(), nodes.leader(), []
        page.slow_lookups(LOOKUP_MS)
        followers = [node for node in NODES if node != leader]
        for node, how in zip(followers, (signal.SIGTERM, signal.SIGKILL), strict=True):
            nodes.stop(node, signal_number=how)
            start(node)
            sums += crowd(nodes)
            assert ballots() == before
        assert sorted(sums) == list(range(1, 2 * CLIENTS + 1))

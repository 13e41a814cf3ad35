"""A thousand clients arrive at once with TLS, while followers restart and their lookups are slow (R33, R35)."""

from __future__ import annotations

import asyncio
import multiprocessing
import signal
from contextlib import AsyncExitStack, closing

import pytest

from paxoskv import connect, tls_context
from paxoskv.launcher.ports import PEER_PORT_OFFSET
from paxoskv.proof.testbed.shim.compiled import prepare
from paxoskv.proof.testbed.shim.page import Page
from scripts.cluster import NODES, cluster, wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.long, pytest.mark.linux]

CLIENTS, PROCESSES = 1000, 10
LOOKUP_MS = 5000
"""Longer than the election timeout, so a leader that waited for a lookup would be replaced."""


def visit(endpoints, certs):
    """Let the clients of one process connect at once and add one. Return the sums that they saw."""
    tls = tls_context(certs / "ca.pem", certs / "client-admin.pem", certs / "client-admin.key")

    async def add(stack):
        kv = await stack.enter_async_context(connect(endpoints, timeout_s=40, ssl=tls))
        return (await kv.incr("visits")).value

    async def add_all():
        async with AsyncExitStack() as stack:
            return await asyncio.gather(*(add(stack) for _ in range(CLIENTS // PROCESSES)))

    return asyncio.run(add_all())


def test_everybody_is_served_and_the_leader_stays(tmp_path):
    shim = prepare(tmp_path)
    if shim.trouble:
        pytest.skip(shim.trouble)
    pool = multiprocessing.get_context("spawn").Pool(PROCESSES)
    with pool, closing(Page(tmp_path / "page")) as page, cluster(tmp_path, "--tls") as nodes:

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
            for some in pool.starmap(visit, [(nodes.endpoints, nodes.directory / "certs")] * PROCESSES):
                sums += some
            assert ballots() == before
        assert sorted(sums) == list(range(1, 2 * CLIENTS + 1))

"""Faults of processes: kills, pauses, restarts, a second process, graceful stops and blocked output."""

from __future__ import annotations

import asyncio
import os
import signal
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from random import Random

from paxoskv.launcher.process import NodeProcess
from paxoskv.node.runtime.exits import NOT_YET, OK
from paxoskv.verification.verifier.cluster_under_test import ANSWER_TIMEOUT_S, ClusterUnderTest
from paxoskv.verification.verifier.faults.base import Lane, fault, in_background
from paxoskv.verification.verifier.faults.malformed_input import throw_garbage

RESTART_PAUSE_S = (0.05, 0.6)
STARVE_CYCLE_S = 0.1
SECOND_PROCESS_TIMEOUT_S = 60.0


@fault("kill", "SIGKILL one node, start it again later", "R1 R2 S8", Lane.NODES)
async def _kill(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    await stage.cluster.kill(node)
    yield f"node {node}"
    await stage.bring_back(node)


@fault("kill-all", "SIGKILL all nodes, start them again later", "R3 S9", Lane.NODES, hold_s=(0.0, 1.0))
async def _kill_all(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    nodes = random.sample(stage.cluster.nodes, len(stage.cluster.nodes))
    await asyncio.gather(*(stage.cluster.kill(node) for node in nodes))
    yield "all nodes"
    await stage.bring_back_all(nodes)


@fault("restart-loop", "kill one node again and again, sometimes while it starts", "R4 S9", Lane.NODES, hold_s=(2, 4))
async def _restart_loop(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)

    async def loop() -> None:
        while True:
            await stage.cluster.kill(node)
            await stage.cluster.start(node)
            await asyncio.sleep(random.uniform(*RESTART_PAUSE_S))

    async with in_background(loop()):
        yield f"node {node}"
    await stage.cluster.kill(node)  # The loop may have ended within a kill, and a dying process counts as running.
    await stage.bring_back(node)


@fault("pause", "SIGSTOP one node, resume it later: its connections stay open and silent", "R6 S19", Lane.NODES)
async def _pause(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    stage.cluster.pause(node)
    yield f"node {node}"
    stage.cluster.resume(node)


@fault("pause-majority", "SIGSTOP a majority of the nodes", "R6 S19", Lane.NODES, hold_s=(0.5, 2))
async def _pause_majority(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    nodes = sorted(random.sample(stage.cluster.nodes, stage.cluster.minority + 1))
    for node in nodes:
        stage.cluster.pause(node)
    yield f"nodes {nodes}"
    for node in nodes:
        stage.cluster.resume(node)


@fault("starve", "one node gets a tenth of its time, by SIGSTOP and SIGCONT in turn", "R24 S21 P42", Lane.NODES)
async def _starve(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)

    async def loop() -> None:
        while True:
            stage.cluster.pause(node)
            await asyncio.sleep(0.9 * STARVE_CYCLE_S)
            stage.cluster.resume(node)
            await asyncio.sleep(0.1 * STARVE_CYCLE_S)

    try:
        async with in_background(loop()):
            yield f"node {node}"
    finally:
        stage.cluster.resume(node)


@fault("rolling-restart", "SIGTERM one node after the other, start each again", "R7 P37", Lane.NODES, hold_s=(0, 0))
async def _rolling_restart(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    for node in random.sample(stage.cluster.nodes, len(stage.cluster.nodes)):
        await stop_in_order(stage, node)
        await stage.bring_back(node)
    yield "all nodes"


@fault("sigterm", "SIGTERM one node, start it again later", "R7 P37", Lane.NODES)
async def _sigterm(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    await stop_in_order(stage, node)
    yield f"node {node}"
    await stage.bring_back(node)


@fault("stopped-start", "SIGTERM a node while it starts, start it again later", "R7 P37", Lane.NODES)
async def _stopped_start(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    await stage.cluster.kill(node)
    await stage.cluster.start(node)
    await asyncio.sleep(random.uniform(*RESTART_PAUSE_S))
    await stop_in_order(stage, node, -signal.SIGTERM)  # a process that has just begun has no handler yet
    yield f"node {node}"
    await stage.bring_back(node)


@fault("second-process", "start a second process on a node's directory", "R26 P7", Lane.NODES, hold_s=(0, 0))
async def _second_process(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    member = stage.cluster.member(stage.victim(random))
    with tempfile.TemporaryDirectory() as directory:
        arguments = ["--config", str(member.config_file), "--dir", str(member.directory)]
        second = NodeProcess(arguments, Path(directory) / "log")
        try:
            if await second.wait(SECOND_PROCESS_TIMEOUT_S) != NOT_YET or "in use by process" not in second.last_words():
                stage.surprise(f"a second process on node {member.number}'s directory says: {second.last_words()}")
        except TimeoutError:
            stage.surprise(f"a second process on node {member.number}'s directory does not end")
        finally:
            await second.kill()
    yield f"node {member.number}"


@fault("blocked-log-pipe", "a node's log is not read, so its pipe fills up", "R25 P36", Lane.NODES, hold_s=(1, 3))
async def _blocked_log_pipe(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    member = stage.cluster.member(node)
    process = member.process
    assert process is not None, "every node was started once"
    process.block_output()
    for port in (member.addresses.client, member.addresses.peer):  # each refusal is a line in the log
        await throw_garbage(port, os.urandom(64))
    yield f"node {node}"
    if process.runs and not await stage.cluster.wait_until_it_answers(node, ANSWER_TIMEOUT_S):
        stage.surprise(f"node {node} does not answer while its log is not read")
    process.read_output()


@fault("kill-worker", "SIGKILL a client that uses recipes, start another", "P27", Lane.WORKERS, hold_s=(1, 4))
async def _kill_worker(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    assert stage.workers is not None, "this lane runs only with workers"
    name = random.choice(list(stage.workers.processes))
    stage.workers.kill(name)
    await stage.workers.start()
    yield f"worker {name}"


@fault("pause-worker", "SIGSTOP a client that uses recipes, often beyond its TTL", "P27", Lane.WORKERS, hold_s=(1, 5))
async def _pause_worker(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    assert stage.workers is not None, "this lane runs only with workers"
    name, process = random.choice(list(stage.workers.processes.items()))
    process.send_signal(signal.SIGSTOP)
    yield f"worker {name}"
    process.send_signal(signal.SIGCONT)


async def stop_in_order(stage: ClusterUnderTest, node: int, *codes: int) -> None:
    """SIGTERM a node, which has to end with exit code 0, or one of `codes`."""
    process = stage.cluster.member(node).process
    try:
        code = await stage.cluster.terminate(node)
    except TimeoutError:
        stage.surprise(f"node {node} does not end after SIGTERM")
        await stage.cluster.kill(node)
        return
    if code not in (OK, None, *codes):
        words = "" if process is None else process.last_words()
        stage.surprise(f"node {node} ended with exit code {code} after SIGTERM: {words}")

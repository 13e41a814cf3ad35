"""A temporary cluster of real processes: its files, its ports, and starting and stopping its nodes."""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from paxoskv.launcher.nodes import LocalNode, Status, deadline, leader_of, poll, statuses_of, try_status
from paxoskv.launcher.ports import LOOPBACK, Ports
from paxoskv.launcher.process import THIS, Build, Child, NodeProcess, config_text
from paxoskv.node.config import NO_HTTP, NodeConfig, load
from paxoskv.node.runtime.memory import safe_quota
from paxoskv.storage.journal import Journal
from paxoskv.verification.testbed.links.link import client_context
from paxoskv.verification.testbed.links.link_faults import CLIENTS
from paxoskv.verification.testbed.links.network import Addresses, Network
from paxoskv.verification.testbed.shim.library import Page, Shim

STOP_TIMEOUT_S = 60.0
SLOW_STATUS_TIMEOUT_S = 20.0
LATER_MAX = 16
"""The most nodes that can join later. Their routes are in the founders' configuration files from the start."""
TLS_BYTES = 32 << 20
"""What the manual adds to a node's memory for 32 ordinary TLS connections, and 16 that carry large values."""


OnEnd = Callable[[int, int, str], None]
"""Called with (node, exit code, last log lines) when a node exits unexpectedly."""

PIPE_BYTES = 4096
"""The size of the pipe for a node's output. It is the smallest possible, so that it fills quickly when unread."""

_READ_BYTES = 1 << 16
_SET_PIPE_SIZE = getattr(fcntl, "F_SETPIPE_SZ", None)


class Member(LocalNode):
    """The files and addresses of one node.

    page: controls its disk and clocks. None without the shim. durable: where the shim keeps the data that would survive
    a power failure. build: the version for its next start. founds: whether its first start has to create its journal.
    """

    process: PipedProcess | None
    status_timeout_s = 0.5  # paused nodes are asked too

    def __init__(self, root: Path, number: int, addresses: Addresses, page: Page | None, build: Build = THIS) -> None:
        super().__init__(number, root / f"node{number}", addresses.client, addresses.peer)
        self.build = build
        self.founds = False
        self.durable: Path | None = None
        self.config_file = root / f"node{number}.toml"
        self.addresses = addresses
        self.page = page
        self.is_paused = False
        self.was_removed = False

    async def patient_status(self) -> Status | None:
        """Like `try_status`, for a caller that can wait: a node on a busy machine must not count as dead."""
        return None if self.is_paused else await try_status(self.endpoint, SLOW_STATUS_TIMEOUT_S, self.ssl)


class Cluster:
    """All nodes and the network between them. Create it with `found`, and end it with `close`.

    on_end: called when a node exits unexpectedly. build: the version of nodes that join later.
    memory_bytes: the resource limit of the nodes that are started from now on, or None. TLS adds TLS_BYTES.
    """

    def __init__(
        self, members: Mapping[int, Member], network: Network, ports: Ports, shim: Shim, settings: Mapping[str, object]
    ) -> None:
        self.network = network
        self.build = THIS
        self.memory_bytes: int | None = None
        self.on_end: OnEnd = lambda node, code, words: None
        self._members = dict(members)
        self._ports = ports
        self._shim = shim
        self._settings = settings
        self._certificates: Path | None = None
        self._number_max = len(members) + LATER_MAX
        self._meant: set[NodeProcess] = set()
        self._watchers: set[asyncio.Task[None]] = set()

    @classmethod
    async def found(
        cls,
        root: Path,
        count: int,
        shim: Shim,
        seed: int,
        settings: Mapping[str, object] | None = None,
        build: Build = THIS,
        has_http: bool = False,
        certificates: Path | None = None,
    ) -> Cluster:
        """Create `count` nodes in `root`, with their journals and the proxies between them. No node is started.

        settings: those of every node, apart from its addresses. build: the version of every node. Another version
        creates its own journals. has_http: whether nodes have an HTTP port, which serves etcd's API.
        certificates: the directory with those of all nodes, for TLS. The proxies speak it on behalf of the clients.
        """
        ports = Ports()
        addresses = {node: _addresses(ports, has_http) for node in range(1, count + 1)}
        try:
            network = await Network.open(addresses, ports, seed, certificates)
        except BaseException:
            ports.release()
            raise
        members = {node: Member(root, node, addresses[node], _page(root, node, shim), build) for node in addresses}
        cluster = cls(members, network, ports, shim, settings or {})
        cluster.build, cluster._certificates = build, certificates
        try:
            for member in members.values():
                member.config_file.write_text(cluster._text_of_founder(member))
            configs = [cluster.config(node) for node in members]
            for member in members.values():
                member.founds = build != THIS
            if build == THIS:
                await asyncio.gather(*(Journal.found(one.directory, one.cluster_id, one.node) for one in configs))
        except BaseException:
            await cluster.close()
            raise
        return cluster

    @property
    def nodes(self) -> list[int]:
        """All nodes, without those that were removed."""
        return [node for node, member in self._members.items() if not member.was_removed]

    @property
    def founders(self) -> list[int]:
        """The nodes that did not join later, without those that were removed."""
        return [node for node in self.nodes if node <= self._number_max - LATER_MAX]

    @property
    def minority(self) -> int:
        """How many nodes may be broken permanently at the same time."""
        return (len(self.nodes) - 1) // 2

    @property
    def endpoints(self) -> list[str]:
        """The addresses of the proxies for clients."""
        return [f"{LOOPBACK}:{self.network.port(CLIENTS, node)}" for node in self.nodes]

    @property
    def http_ports(self) -> list[int]:
        """The ports of the proxies for clients of etcd's API."""
        return [self.network.http_port(node) for node in self.nodes]

    def member(self, node: int) -> Member:
        """Return a node's files, addresses and process."""
        return self._members[node]

    def config(self, node: int) -> NodeConfig:
        """Return the configuration of a node."""
        member = self._members[node]
        return load({"dir": str(member.directory)}, {}, member.config_file)

    # Members

    @property
    def room(self) -> int:
        """How many more nodes can join."""
        return self._number_max - max(self._members)

    @property
    def next_number(self) -> int:
        """The number of the next node."""
        return max(self._members) + 1

    def next_address(self) -> tuple[int, Addresses] | None:
        """Return the number and the ports of the next node, or None if no more can join."""
        node = self.next_number
        has_http = self._members[node - 1].addresses.http is not None
        return None if node > self._number_max else (node, _addresses(self._ports, has_http))

    async def let_in(self, node: int, addresses: Addresses, rejoins: bool = False) -> None:
        """Create the files and links of a node that will join, without starting it.

        rejoins: it has the addresses of a member that has lost its disk, and replaces that member by itself.
        """
        root = next(iter(self._members.values())).config_file.parent
        member = Member(root, node, addresses, _page(root, node, self._shim), self.build)
        known = {number: other.addresses for number, other in self._members.items() if not other.was_removed}
        await self.network.let_in(node, {**known, node: addresses})
        member.config_file.write_text(self._text_of_newcomer(member, rejoins))
        self._members[node] = member

    def let_go(self, node: int) -> None:
        """Mark a node as removed. Its process has exited permanently."""
        self._members[node].was_removed = True

    # Processes

    async def start(self, node: int, *arguments: str, may_end: bool = False) -> NodeProcess:
        """Start a node that is not running, without waiting for it. may_end: whether it is allowed to exit."""
        member = self._members[node]
        assert not member.runs, f"node {node} runs already"
        if member.process is not None:
            member.process.dispose()
        elif member.founds:
            arguments = (*arguments, "--bootstrap")
        environment = {}
        if member.page is not None:
            environment = self._shim.environment(member.page.path, member.directory, member.durable)
        command = ["--config", str(member.config_file), "--dir", str(member.directory), *arguments]
        build = member.build
        if (limit_bytes := self.memory_bytes) is not None:
            if member.ssl is not None:
                command += ["--quota-bytes", str(safe_quota(limit_bytes))]  # or data would take that room
                limit_bytes += TLS_BYTES
            build = ("/bin/sh", "-c", f'ulimit -d {limit_bytes >> 10} && exec "$@"', "sh", *build)
        member.process = process = PipedProcess(command, member.log, build, environment)
        member.is_paused = False
        if may_end:
            self._meant.add(process)
        await self.network.guard(process.pid)
        watcher = asyncio.create_task(self._watch(member, process), name=f"watch over node {node}")
        self._watchers.add(watcher)
        watcher.add_done_callback(self._watchers.discard)
        return process

    async def kill(self, node: int) -> None:
        """Kill a node, if it runs, and wait until it is gone."""
        if (process := self.expect_end(node)) is not None:
            await process.kill()

    async def terminate(self, node: int, timeout_s: float = STOP_TIMEOUT_S) -> int | None:
        """Stop a node with SIGTERM and return its exit code, or None if it was not running.

        Raises: TimeoutError, in which case the node is still running.
        """
        process = self.expect_end(node)
        if process is None:
            return None
        process.send(signal.SIGTERM)
        return await process.wait(timeout_s)

    def expect_end(self, node: int) -> NodeProcess | None:
        """Allow a node's process to exit, and return it. Return None if it is not running."""
        process = self._members[node].process
        if process is None or not process.runs:
            return None
        self._meant.add(process)
        return process

    def expect_life(self, process: NodeProcess) -> None:
        """Undo `expect_end`: from now on an exit of this process is an error."""
        self._meant.discard(process)

    def pause(self, node: int) -> None:
        """Pause a node with SIGSTOP, if it is running."""
        member = self._members[node]
        member.send(signal.SIGSTOP)
        member.is_paused = member.runs

    def resume(self, node: int) -> None:
        """Resume a paused node."""
        member = self._members[node]
        member.send(signal.SIGCONT)
        member.is_paused = False

    async def heal(self) -> None:
        """Repair every link, disk and clock, and resume every paused node."""
        await self.network.heal()
        for member in self._members.values():
            if member.page is not None:
                member.page.heal()
            self.resume(member.number)

    async def close(self) -> None:
        """Kill every node and stop the proxies. The files are kept."""
        for node in self._members:
            await self.kill(node)
        for task in list(self._watchers):
            await task
        for member in self._members.values():
            if member.process is not None:
                member.process.dispose()
            if member.page is not None:
                member.page.close()
        await self.network.close()
        self._ports.release()

    # The status of nodes

    async def status(self, node: int) -> Status | None:
        """Return a node's status, bypassing the proxies, or None if it does not answer."""
        return await self._members[node].try_status()

    async def statuses(self) -> dict[int, Status | None]:
        """Return the status of every node."""
        nodes = self.nodes
        answers = await asyncio.gather(*(self.status(node) for node in nodes))
        return dict(zip(nodes, answers, strict=True))

    async def wait_until_it_answers(self, node: int, within_s: float) -> bool:
        """Return whether a node answered within the time; False at once when its process ends."""
        return await self._members[node].wait_for(within_s) is not None

    async def wait_until_caught_up(self, node: int, within_s: float) -> bool:
        """Return whether a node applies, within the time, everything that any node has applied now."""
        statuses = await asyncio.gather(*(self.member(other).patient_status() for other in self.nodes))
        goal = max((status["applied_slot"] for status in statuses if status is not None), default=0)
        found = await self._members[node].wait_for(within_s, lambda now: now["healthy"] and now["applied_slot"] >= goal)
        return found is not None

    async def wait_for_leader(self, within_s: float) -> int | None:
        """Return the node that leads and that a majority follows; None if there is none within the time."""

        async def leader() -> int | None:
            return leader_of(await statuses_of(map(self.member, self.nodes)), len(self.nodes))

        return await poll(leader, deadline(within_s))

    # Internals

    def _text_of_founder(self, member: Member) -> str:
        listed = {node: f"{LOOPBACK}:{other.addresses.peer}" for node, other in self._members.items()}
        cluster = ",".join(f"{node}={address}" for node, address in listed.items())
        return self._config_text(member, {"node": member.number, "cluster": cluster, "cluster_token": "testbed"})

    def _text_of_newcomer(self, member: Member, rejoins: bool) -> str:
        """Return a configuration that joins through running nodes, bypassing the proxies."""
        running = [other for other in self._members.values() if other.runs and not other.is_paused]
        through = [f"{LOOPBACK}:{other.addresses.peer}" for other in running or self._members.values()]
        values: dict[str, object] = {"join": through[-1], "listen_peer": f"{LOOPBACK}:{member.addresses.peer}"}
        if rejoins:
            values |= {"join": ",".join(through), "rejoin": True, "rejoin_delay_s": 0}
        return self._config_text(member, values)

    def _config_text(self, member: Member, values: Mapping[str, object]) -> str:
        number = member.number
        others = [node for node in range(1, self._number_max + 1) if node != number]
        values = {
            **values,
            "listen_client": member.endpoint,
            "advertise_client": f"{LOOPBACK}:{self.network.port(CLIENTS, number)}",
            "routes": ",".join(f"{node}=localhost:{self.network.port(number, node)}" for node in others),
            "listen_http": f"{LOOPBACK}:{member.addresses.http}" if member.addresses.http else NO_HTTP,
            **self._settings,
        }
        if (directory := self._certificates) is not None:
            member.ssl = client_context(directory)
            files = {"tls_ca": "ca.pem", "tls_cert": f"node-{number}.pem", "tls_key": f"node-{number}.key"}
            values = {**values, **{setting: str(directory / name) for setting, name in files.items()}}
        return config_text(values)

    async def _watch(self, member: Member, process: NodeProcess) -> None:
        code = await process.wait()
        if process in self._meant:
            self._meant.discard(process)
        else:
            self.on_end(member.number, code, process.last_words())


def _addresses(ports: Ports, has_http: bool) -> Addresses:
    return Addresses(ports.take(), ports.take(), ports.take() if has_http else None)


def _page(root: Path, node: int, shim: Shim) -> Page | None:
    return Page(root / f"node{node}.page") if shim.trouble is None else None


class PipedProcess(NodeProcess):
    """The running event loop copies the output to the log. Call `dispose` after the process has ended."""

    def _spawn(self, command: Sequence[str], environment: Mapping[str, str], output: int) -> Child:
        self._loop = asyncio.get_running_loop()
        self._is_disposed = False
        self._output, write_end = os.pipe()
        try:
            os.set_blocking(self._output, False)
            if _SET_PIPE_SIZE is not None:
                fcntl.fcntl(self._output, _SET_PIPE_SIZE, PIPE_BYTES)
            child = super()._spawn(command, environment, write_end)
        except BaseException:
            os.close(self._output)
            raise
        finally:
            os.close(write_end)
        self.read_output()
        return child

    def read_output(self) -> None:
        """Start copying the output to the log."""
        self._loop.add_reader(self._output, self._on_output)

    def block_output(self) -> None:
        """Stop reading the output and fill the pipe, so that the node's next write blocks (R25)."""
        self._loop.remove_reader(self._output)
        with suppress(OSError):  # the pipe is full, or cannot be opened this way and fills with the node's own lines
            filler = os.open(f"/proc/self/fd/{self._output}", os.O_WRONLY | os.O_NONBLOCK)
            try:
                while os.write(filler, b"\n" * 256):
                    pass
            finally:
                os.close(filler)

    def dispose(self) -> None:
        """Copy the remaining output, and close the pipe."""
        if not self._is_disposed:
            self._is_disposed = True
            self._loop.remove_reader(self._output)
            self._collect()
            os.close(self._output)

    def output(self, bytes_max: int | None = None) -> str:
        """Return what this run has logged, including what is still in the pipe."""
        if not self._is_disposed:
            self._collect()
        return super().output(bytes_max)

    def _on_output(self) -> None:
        if not self._collect():
            self._loop.remove_reader(self._output)

    def _collect(self) -> bool:
        """Move what is in the pipe to the log; return False at the end of the output."""
        try:
            while data := os.read(self._output, _READ_BYTES):
                with self.log.open("ab") as log:
                    log.write(data)
        except BlockingIOError:
            return True
        except OSError:
            return False
        return False

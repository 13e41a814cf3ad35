"""Three hosts on this machine, with real TCP over links that delay, queue and lose packets.

A proxy cannot show what TCP does after a lost packet. So each host is a network namespace with one TUN device, and a
relay carries the IP packets among them. They reach nothing else, and vanish with their last process.
"""

from __future__ import annotations

import ctypes
import fcntl
import heapq
import itertools
import os
import platform
import random
import select
import shutil
import struct
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import NamedTuple

from scripts.cluster import NODES

_OWN_NAMESPACE = "/proc/thread-self/ns/net"
_CLONE_NEWNET = 0x40000000
_TUNSETIFF, _BARE_IP_PACKETS = 0x400454CA, 0x1001
_IP_VERSION_4 = 4
_RECEIVER_AT = 19
"""The offset of the last byte of the receiver's address, which is the number of its node."""


class Weather(NamedTuple):
    """How every link treats packets. loss: their share in each direction. queue_s: the most that waits for its turn."""

    trip_s: float = 0.0
    loss: float = 0.0
    bytes_per_s: float = float("inf")
    queue_s: float = 0.0


def address_of(node: int) -> str:
    """Return the IP address of a node's host."""
    return f"10.77.0.{node}"


def why_unavailable() -> str | None:
    """Return why this machine or user cannot create the hosts, or None."""
    if platform.system() != "Linux" or not os.access("/dev/net/tun", os.W_OK) or shutil.which("ip") is None:
        return "they need Linux, root, /dev/net/tun and iproute2"
    try:
        with _visiting(None):
            return None
    except OSError as error:
        return f"they need root, to create network namespaces ({error.strerror})"


class Hosts:
    """The running hosts."""

    def __init__(self, namespaces: dict[int, int], relay: Connection) -> None:
        self._namespaces = namespaces
        self._relay = relay

    @contextmanager
    def on(self, node: int) -> Iterator[None]:
        """Put the sockets and processes that this thread creates meanwhile on a node's host."""
        with _visiting(self._namespaces[node]):
            yield

    def set_weather(self, weather: Weather) -> None:
        """Treat all later packets in this way."""
        self._relay.send(weather)


@contextmanager
def hosts() -> Iterator[Hosts]:
    """Create the hosts, with perfect links at first."""
    with ExitStack() as stack:
        namespaces, devices = {}, {}
        for node in NODES:
            with _visiting(None):
                namespaces[node] = stack.enter_context(_opened(_OWN_NAMESPACE, os.O_RDONLY))
                devices[node] = stack.enter_context(_opened("/dev/net/tun", os.O_RDWR))
                _connect(node, devices[node])
        # A fork could deadlock if this process has threads. A spawned one gets descriptors only within connections.
        context = get_context("spawn")
        passed = {node: stack.enter_context(Connection(os.dup(device))) for node, device in devices.items()}
        receiver, sender = map(stack.enter_context, context.Pipe(duplex=False))
        relay = context.Process(target=_relay, args=(passed, receiver), daemon=True)
        relay.start()
        stack.callback(relay.join)
        stack.callback(relay.kill)
        yield Hosts(namespaces, sender)


def _connect(node: int, device: int) -> None:
    """Give the current namespace its address and its route. CUBIC is the default of most systems."""
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", b"wire", _BARE_IP_PACKETS))
    steps = ["link set lo up", "link set wire up txqueuelen 10000", f"addr add {address_of(node)}/32 dev wire"]
    steps.append(f"route add {address_of(0)}/29 dev wire congctl cubic")
    subprocess.run(["ip", "-batch", "-"], input="\n".join(steps), text=True, check=True)


def _relay(passed: dict[int, Connection], orders: Connection) -> None:
    devices = {node: connection.fileno() for node, connection in passed.items()}
    weather, order = Weather(), itertools.count()
    senders = {device: node for node, device in devices.items()}
    travelling: list[tuple[float, int, bytes]] = []
    free_s: dict[tuple[int, int], float] = defaultdict(float)
    while True:
        wait_s = max(0.0, travelling[0][0] - time.monotonic()) if travelling else None
        for ready in select.select([orders.fileno(), *senders], [], [], wait_s)[0]:
            if ready == orders.fileno():
                weather = orders.recv()
                continue
            packet, now = os.read(ready, 2048), time.monotonic()
            link = senders[ready], packet[_RECEIVER_AT]
            is_lost = random.random() < weather.loss or free_s[link] - now > weather.queue_s
            if packet[0] >> 4 == _IP_VERSION_4 and link[1] in devices and not is_lost:
                free_s[link] = max(free_s[link], now) + len(packet) / weather.bytes_per_s
                heapq.heappush(travelling, (free_s[link] + weather.trip_s / 2, next(order), packet))
        while travelling and travelling[0][0] <= time.monotonic():
            *_, packet = heapq.heappop(travelling)
            os.write(devices[packet[_RECEIVER_AT]], packet)


@contextmanager
def _visiting(namespace: int | None) -> Iterator[None]:
    """Move this thread into a network namespace, or into a new one, and back. Raises: OSError."""
    libc = ctypes.CDLL(None, use_errno=True)

    def check(result: int) -> None:
        if result:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    with _opened(_OWN_NAMESPACE, os.O_RDONLY) as home:
        check(libc.unshare(_CLONE_NEWNET) if namespace is None else libc.setns(namespace, _CLONE_NEWNET))
        try:
            yield
        finally:
            check(libc.setns(home, _CLONE_NEWNET))


@contextmanager
def _opened(path: str, flags: int) -> Iterator[int]:
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)

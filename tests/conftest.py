"""Fixtures of all tests, and the rule that no test leaves a process behind."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
import time
import uuid
from collections.abc import Generator, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache, partialmethod
from hashlib import scrypt

import pytest
from hypothesis import HealthCheck, settings

from paxoskv.client.client import OPENED
from paxoskv.internal.gc_tuning import collect_seldom
from paxoskv.storage.checkpoint_framing import Checksum
from paxoskv.storage.checkpoints import Checkpoints
from paxoskv.storage.identity import FORMAT_XXH64, encode_identity
from tests.loops import close_late_connections, close_patiently
from tests.support import POLL_S, RESERVED_PORTS, RUNS_LONG_TESTS, SESSION_VARIABLE, PortLease, processes_with

GRACE_S = 2.0
"""A process that was killed takes a moment to vanish."""

# On a machine that is busy with other things nothing is too slow: how fast an example is made or run says nothing.
# `make test` tries the same examples each time. Long runs look for new ones.
settings.register_profile(
    "patient", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=not RUNS_LONG_TESTS
)
settings.load_profile("patient")

for number, usual in (
    (signal.SIGINT, signal.default_int_handler),
    (signal.SIGQUIT, signal.SIG_DFL),
    (signal.SIGHUP, signal.SIG_DFL),
):
    if signal.getsignal(number) is signal.SIG_IGN:  # begun with `&` or nohup: what tests start would inherit it
        signal.signal(number, usual)

close_late_connections()

gc.disable()  # thousands of tests are there to stay: to look at them again and again takes a fifth of collecting them


def pytest_collection_finish() -> None:
    """Look for garbage from now on, and only in what tests make."""
    gc.freeze()
    collect_seldom()
    gc.enable()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip the long tests unless they are asked for, and the tests that this system cannot run."""
    for item in items:
        if "small_disk" in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.root)
        if os.geteuid() != 0 and item.get_closest_marker("root"):
            item.add_marker(pytest.mark.skip(reason="needs root: `pytest -m root` runs such tests alone"))
        if not RUNS_LONG_TESTS and item.get_closest_marker("long"):
            item.add_marker(pytest.mark.skip(reason="takes long: PAXOSKV_LONG_TESTS=1 runs it"))
        if sys.platform != "linux" and item.get_closest_marker("linux"):
            item.add_marker(pytest.mark.skip(reason="needs Linux"))


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup() -> Generator[None, object, object]:
    """Prepare each event loop that pytest-asyncio makes."""
    value = yield
    if isinstance(value, asyncio.Runner):
        close_patiently(value.get_loop())
    return value


def pytest_runtest_logfinish() -> None:
    """Release the ports of the test's fake servers, and forget its clients.

    The client of a killed, simulated process stays open until it is collected. It would stop a later `redirect`.
    """
    RESERVED_PORTS.release()
    OPENED.clear()


@pytest.fixture
def ports() -> Iterator[PortLease]:
    """Free loopback ports, this test's alone until it ends."""
    lease = PortLease()
    yield lease
    lease.release()


@pytest.fixture(scope="session", autouse=True)
def session_mark() -> Iterator[str]:
    """Mark the processes of this session; at its end, kill those that are left and fail."""
    mark = uuid.uuid4().hex
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(SESSION_VARIABLE, mark)
        patch.setenv("SPT_NOENV", "1")  # With setproctitle installed, gunicorn would write its title over the mark.
        yield mark
    if nursery := sys.modules.get("tests.cluster.fork_server"):
        nursery.close()
    elif tracking := sys.modules.get("multiprocessing.resource_tracker"):  # Python starts it even for a ThreadPool
        tracking._resource_tracker._stop()
    leftovers = after_grace(mark)
    for pid in leftovers:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    assert not leftovers, f"tests left processes behind (killed now): {leftovers}"


def after_grace(mark: str) -> dict[int, str]:
    """Return the processes of the session that are still there after `GRACE_S`."""
    deadline = time.monotonic() + GRACE_S
    while (leftovers := processes_with(SESSION_VARIABLE, mark)) and time.monotonic() < deadline:
        time.sleep(POLL_S)
    return leftovers


@pytest.fixture
def unwatched(monkeypatch: pytest.MonkeyPatch) -> None:
    """Holders do not watch their own keys, so that a test can count the watches of waiters."""
    monkeypatch.setattr("paxoskv.client.renewal.notifications.DELAY_S", 1e6)


@pytest.fixture
def unrepeated(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients repeat no request after a pause of the machine, so that a test on real time can count requests."""
    monkeypatch.setattr("paxoskv.client.client.SILENCE_S_MAX", 60.0)
    monkeypatch.setattr("paxoskv.client.transport.session.SILENT_S_MAX", 60.0)


@pytest.fixture(scope="module", params=["blake2b", "xxh64"])
def both_formats(request: pytest.FixtureRequest) -> Iterator[None]:
    """Run a module in each stored format. In the newer one, even the smallest vote of this process gets XXH64."""
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "xxh64":
            patch.setattr("paxoskv.storage.records.XXH64_BYTES_MIN", 0)
            patch.setattr(
                "paxoskv.storage.journal_creation.encode_identity",
                lambda identity: encode_identity(replace(identity, format=FORMAT_XXH64)),
            )
            patch.setattr(Checkpoints, "save", partialmethod(Checkpoints.save, kind=Checksum.XXH64))
        yield


@pytest.fixture(scope="module")
def quick_logins() -> Iterator[None]:
    """This process hashes each password only once."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("paxoskv.net.passwords.scrypt", cache(scrypt))
        yield

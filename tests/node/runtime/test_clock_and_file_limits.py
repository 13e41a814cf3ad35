"""File descriptors: the limit is raised as far as it may be, and clients get what the node does not need (H7, R24)."""

from __future__ import annotations

import resource

import pytest

from paxoskv.node.runtime.clock_and_file_limits import (
    CONNECTIONS_MIN,
    OPEN_MAX,
    RESERVED,
    SPARE,
    WAITING_MAX,
    has_files_left,
    room_for,
)

INFINITE = resource.RLIM_INFINITY


@pytest.fixture
def limits(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The limits of this process, [soft, hard], without touching the real ones."""
    limits = [1024, 4096]
    monkeypatch.setattr(resource, "getrlimit", lambda kind: tuple(limits))
    monkeypatch.setattr(resource, "setrlimit", lambda kind, new: limits.__setitem__(slice(None), list(new)))
    return limits


def test_a_limit_that_suffices_is_left_alone(limits: list[int]) -> None:
    limits[0] = 4000
    assert room_for(1200) == 1200
    assert limits == [4000, 4096]


@pytest.mark.parametrize("soft", [1024, 1200 + RESERVED, 2400 + RESERVED])
def test_a_limit_that_does_not_is_raised_for_both_ports_and_those_who_wait(limits: list[int], soft: int) -> None:
    limits[0] = soft
    assert room_for(1200) == 1200
    assert limits == [2400 + RESERVED + WAITING_MAX, 4096]


def test_the_hard_file_limit_reduces_the_number_of_clients(limits: list[int], caplog: pytest.LogCaptureFixture) -> None:
    assert room_for(10_000) == 4096 - RESERVED
    assert limits == [4096, 4096]
    assert [vars(record)["fitting"] for record in caplog.records] == [4096 - RESERVED]


@pytest.mark.parametrize("soft", [1024, INFINITE])
def test_without_a_hard_limit_everybody_fits(limits: list[int], soft: int) -> None:
    limits[:] = [soft, INFINITE]
    assert room_for(100_000) == 100_000
    assert limits[0] in (INFINITE, 200_000 + RESERVED + WAITING_MAX)


def test_a_limit_that_macos_refuses_is_lowered(limits: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    def set_limits(kind: int, new: tuple[int, int]) -> None:
        if new[0] > OPEN_MAX:
            raise ValueError("current limit exceeds maximum limit")
        limits[:] = new

    limits[:] = [256, INFINITE]
    monkeypatch.setattr(resource, "setrlimit", set_limits)
    assert room_for(100_000) == OPEN_MAX - RESERVED
    assert limits == [OPEN_MAX, INFINITE]


def test_a_few_clients_are_always_served(limits: list[int]) -> None:
    limits[:] = [50, 50]
    assert room_for(1_000) == CONNECTIONS_MIN
    assert room_for(3) == 3


def test_the_real_limit_of_this_process_is_never_lowered() -> None:
    before, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    room_for(1)
    assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] >= before


def test_strangers_leave_the_last_descriptors_to_the_node(limits: list[int]) -> None:
    with open("/dev/null") as file:
        taken = file.fileno()
    limits[:] = [taken + SPARE + 1, INFINITE]
    assert has_files_left()
    limits[:] = [taken + SPARE, INFINITE]
    assert not has_files_left()
    assert has_files_left(SPARE // 2)
    limits[:] = [INFINITE, INFINITE]
    assert has_files_left()

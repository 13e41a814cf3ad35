"""The blocking `run_ready` in the main thread, where a test calls it."""

import signal
import sys
from datetime import UTC, datetime, timedelta

import freezegun
import pytest

from paxoskv import sync


def test_an_exit_in_the_main_thread_means_what_it_does_in_a_worker(paxoskv_node):
    with paxoskv_node.client() as kv:
        queue = sync.Queue(kv, "name", max_attempts=2)
        queue.put_all(["0", "3"])
        for _ in range(2):
            with pytest.raises(SystemExit, match="3"):
                queue.run_ready(lambda item: sys.exit(int(item.value)), until=datetime.now(UTC) + timedelta(hours=1))
        assert [(item.value, item.state, item.error) for item in queue.items()] == [(b"3", "parked", "exit code 3")]


def test_the_exit_of_a_signal_handler_ends_the_call_and_keeps_the_item(paxoskv_node):
    former = signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
    try:
        with paxoskv_node.client() as kv:
            (queue := sync.Queue(kv, "name")).put("a")
            with pytest.raises(SystemExit):
                queue.run_ready(lambda _: signal.raise_signal(signal.SIGUSR1))
            assert queue.size() == 1
    finally:
        signal.signal(signal.SIGUSR1, former)


def test_a_task_takes_the_time_of_a_frozen_clock(paxoskv_node):
    seen = []

    def note(at: datetime) -> None:
        seen.append(at)

    with paxoskv_node.client() as kv, freezegun.freeze_time("2030-01-31") as clock:
        tasks, tomorrow = sync.Tasks(kv, "name"), datetime.now(UTC) + timedelta(days=1)
        tasks.put(tasks.task(note).call(tomorrow), at=tomorrow)
        assert tasks.run_ready() == 0
        clock.move_to(tomorrow)
        assert (tasks.run_ready(), seen) == (1, [tomorrow])

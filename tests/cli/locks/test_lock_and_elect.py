"""`lock` and `elect`: running a command under a lock, its environment, and releasing the lock (P27)."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from unittest.mock import Mock

import pytest

import paxoskv
from paxoskv.cli.common import failures
from paxoskv.cli.common.signals import stop_signals
from paxoskv.cli.locks import supervise
from paxoskv.cli.locks.locked_subprocess import NOT_EXECUTABLE, NOT_FOUND, _exit_code
from paxoskv.errors import LeaseLost
from paxoskv.net import protocol
from tests.cli.conftest import PATIENCE_S, Process, Shell, Spawn, ending, line
from tests.client.fake import refuse
from tests.support import eventually

PRINTING = "import os; print(*(os.environ['PAXOSKV_LOCK_' + name] for name in ('NAME', 'KEY', 'TOKEN')))"
WORKING = "import os, signal; print(os.getpid(), os.getppid(), flush=True); signal.pause()"
WAITING = """
import signal, sys, time
for number in (signal.SIGTERM, signal.SIGINT):
    signal.signal(number, lambda number, frame: sys.exit(40 + number))
print("started", flush=True)
while True:
    time.sleep(0.05)  # `signal.pause` would miss a signal that has come just before it.
"""
"""Leaves with exit code 40 + the number of the signal that it gets."""


def python(program: str) -> list[str]:
    return [sys.executable, "-c", program]


IN_THE_BACKGROUND = ["sh", "-c", f"{shlex.join(python(WORKING))} & wait"]


def is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def is_free(shell: Shell, name: bytes = b"jobs") -> bool:
    """Whether `name` has no holder and no waiter."""
    return not shell.keys(name)


async def started(process: Process) -> None:
    assert await line(process) == b"started\n"


async def holding_briefly(spawn: Spawn, *arguments: str) -> tuple[Process, bytes]:
    """Spawn a holder with a short TTL, and return it with its first line. Try again if a stall has cost it the lock."""
    for _ in range(5):
        process = await spawn(*arguments)
        if first := await line(process):
            return process, first
        code, _, err = await ending(process)
        assert code == failures.OUTCOME_UNKNOWN, err
    pytest.fail("the lock is lost before anything has begun")


async def test_the_command_finds_its_token_and_its_exit_code_is_ours(shell: Shell, spawn: Spawn) -> None:
    first = await spawn("lock", "jobs", *python(PRINTING + "; exit(7)"))
    code, out, err = await ending(first)
    assert (code, err) == (7, "")
    name, key, token = out.split()
    assert (name, int(token)) == (b"jobs", 1)
    assert key.startswith(b"jobs/.lock/")
    assert is_free(shell)


async def test_a_later_holder_has_a_larger_token(spawn: Spawn) -> None:
    tokens = []
    for _ in range(2):
        _, out, _ = await ending(await spawn("lock", "jobs", *python(PRINTING)))
        tokens.append(int(out.split()[2]))
    assert tokens[0] < tokens[1]


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 55), (signal.SIGINT, 42)])
async def test_a_signal_reaches_the_command_and_the_lock_is_released(
    shell: Shell, spawn: Spawn, number: signal.Signals, code: int
) -> None:
    locked = await spawn("lock", "jobs", *python(WAITING))
    await started(locked)
    assert not is_free(shell)
    locked.send_signal(number)
    assert (await ending(locked))[0] == code
    assert is_free(shell)


async def test_background_processes_of_a_command_end_before_the_lock_is_released(shell: Shell, spawn: Spawn) -> None:
    """The shell ends at once; the next holder must not find its work still going on."""
    locked = await spawn("lock", "jobs", *IN_THE_BACKGROUND)
    worker = int((await line(locked)).split()[0])
    locked.send_signal(signal.SIGTERM)
    assert (await ending(locked))[0] == 128 + signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        os.kill(worker, 0)
    assert is_free(shell)


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGQUIT, signal.SIGKILL])
async def test_background_processes_of_a_command_end_when_the_lock_process_is_killed(
    spawn: Spawn, number: signal.Signals
) -> None:
    """A closed terminal, Ctrl-\\, or memory that has run out: the next holder must be the only one."""
    locked = await spawn("lock", "jobs", *IN_THE_BACKGROUND)
    worker = int((await line(locked)).split()[0])
    locked.send_signal(number)
    await ending(locked)
    await eventually(lambda: not is_alive(worker), PATIENCE_S)


async def test_a_closed_terminal_releases_the_lock(shell: Shell, spawn: Spawn) -> None:
    locked = await spawn("lock", "jobs", *python(WAITING))
    await started(locked)
    locked.send_signal(signal.SIGHUP)
    assert (await ending(locked))[0] == 40 + signal.SIGTERM
    assert is_free(shell)


def test_under_nohup_a_closed_terminal_ends_nothing() -> None:
    before = signal.getsignal(signal.SIGHUP)
    try:
        assert signal.SIGHUP in stop_signals()
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        assert list(stop_signals()) == [signal.SIGTERM]
    finally:
        signal.signal(signal.SIGHUP, before)


async def test_ignored_and_blocked_signals_of_the_caller_do_not_reach_the_command(shell: Shell) -> None:
    """Daemons ignore SIGCHLD to avoid zombies, and programs with a thread for signals block SIGTERM."""
    caller = """
import os, signal, sys
for number in (signal.SIGCHLD, signal.SIGUSR1):
    signal.signal(number, signal.SIG_IGN)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
os.execv(sys.executable, [sys.executable, "-m", "paxoskv", *sys.argv[1:]])
"""
    report = "from signal import *; print(getsignal(SIGUSR1).name, pthread_sigmask(SIG_BLOCK, [])); exit(7)"
    command = [*python(caller), "--endpoints", shell.endpoints, "--timeout", "60", "lock", "jobs", *python(report)]
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, timeout=PATIENCE_S)
    assert (done.returncode, done.stdout, done.stderr) == (7, b"SIG_DFL set()\n", b"")


async def test_a_command_ends_when_the_lock_process_is_paused_past_its_lease(spawn: Spawn) -> None:
    """The lease runs out, and the keeper cannot even notice."""
    locked, pids = await holding_briefly(spawn, "lock", "--ttl", "1.5", "jobs", *IN_THE_BACKGROUND)
    worker = int(pids.split()[0])
    locked.send_signal(signal.SIGSTOP)
    await eventually(lambda: not is_alive(worker), PATIENCE_S)
    locked.send_signal(signal.SIGCONT)
    assert (await ending(locked))[0] == failures.OUTCOME_UNKNOWN


async def test_a_job_that_was_stopped_is_not_done_although_its_lease_lives(shell: Shell, spawn: Spawn) -> None:
    """The keeper is paused after a renewal that the supervisor has not heard of. The job exits with 0 on SIGTERM."""
    options = ("--ttl", "3", "--once-per", "15000000", "jobs")
    locked = await spawn("lock", *options, "sh", "-c", "trap 'exit 0' TERM; echo $$; sleep 100 & wait")
    job = int(await line(locked))
    await eventually(lambda: shell.nodes[0].received("keep_alive"), PATIENCE_S)
    await asyncio.sleep(0.05)  # for the answer. If this is too short or too long, the lease is lost in the usual way.
    locked.send_signal(signal.SIGSTOP)
    await eventually(lambda: not is_alive(job), PATIENCE_S)
    locked.send_signal(signal.SIGCONT)
    code, _, err = await ending(locked)
    assert (code, "lost" in err) == (failures.OUTCOME_UNKNOWN, True)
    assert await ending(await spawn("lock", *options[2:], "echo", "again")) == (0, b"again\n", "")


@pytest.mark.parametrize("words", ["lock jobs", "lock --once-per 15000000 jobs", "elect jobs me --"])
async def test_a_loss_is_printed_once(shell: Shell, spawn: Spawn, words: str) -> None:
    locked = await spawn(*words.split(), "sh", "-c", "echo $PAXOSKV_LOCK_KEY; exec sleep 100")
    key = (await line(locked)).strip()
    assert (await ending(await spawn("delete", key)))[0] == 0
    code, _, err = await ending(locked)
    assert (code, err.count("was lost")) == (failures.OUTCOME_UNKNOWN, 1), err


def supervised(orders: list[tuple[int, float]], *command: str) -> tuple[int, bytes]:
    """Run a supervisor that finds orders waiting: (signal, seconds left). Return its code and last words."""
    ours, theirs = socket.socketpair()
    with ours:
        for number, left_s in orders:
            ours.send(supervise.ORDER.pack(number, supervise.now_s() + left_s))
        with theirs:
            arguments = [
                sys.executable,
                "-I",
                supervise.__file__,
                str(theirs.fileno()),
                "session",
                *command,
            ]
            code = subprocess.call(arguments, pass_fds=[theirs.fileno()], timeout=PATIENCE_S)
        return code, ours.recv(100)[supervise.REPORT.size :]


def test_a_supervisor_that_was_paused_goes_by_the_latest_renewal() -> None:
    assert supervised([(0, -2), (0, -1), (0, 3600)], "sleep", "0.2") == (0, b"")


@contextmanager
def supervisor(left_s: float, *command: str):
    """Start a supervisor with one order, and yield it with the keeper's end of its socket."""
    ours, theirs = socket.socketpair()
    with ours:
        ours.send(supervise.ORDER.pack(0, supervise.now_s() + left_s))
        with theirs:
            arguments = [
                sys.executable,
                "-I",
                supervise.__file__,
                str(theirs.fileno()),
                "session",
                *command,
            ]
            process = subprocess.Popen(arguments, pass_fds=[theirs.fileno()])
        with process:
            yield process, ours


def test_a_command_that_is_told_to_end_without_the_lock_has_not_finished() -> None:
    with supervisor(3600, "sleep", "1000") as (process, channel):
        channel.recv(supervise.REPORT.size)
        channel.send(supervise.ORDER.pack(signal.SIGTERM, supervise.now_s()))
        assert (process.wait(PATIENCE_S), channel.recv(100)) == (128 + signal.SIGTERM, supervise.OVERDUE)


def test_a_command_does_not_start_once_the_time_has_passed() -> None:
    with supervisor(-1, "true") as (process, channel), pytest.raises(LeaseLost, match="'true' was not started"):
        _exit_code(process.wait(PATIENCE_S), channel, "true", Mock())


def test_a_signal_that_has_waited_for_the_supervisor_is_no_loss_of_the_lock() -> None:
    assert supervised([(signal.SIGTERM, -1), (0, 3600)], "sleep", "1000") == (128 + signal.SIGTERM, b"")


async def test_a_command_ends_with_its_supervisor(shell: Shell, spawn: Spawn) -> None:
    """`pkill -f paxoskv` finds both."""
    locked = await spawn("lock", "jobs", *python(WORKING))
    worker, supervisor = map(int, (await line(locked)).split())
    os.kill(supervisor, signal.SIGKILL)
    assert (await ending(locked))[0] == 128 + signal.SIGKILL
    await eventually(lambda: not is_alive(worker), PATIENCE_S)
    assert is_free(shell)


def test_a_supervisor_that_is_interrupted_while_it_starts_is_no_bug() -> None:
    """It leaves the first order unread, which resets the connection on Linux."""
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            ours.send(supervise.ORDER.pack(0, 0))
        assert _exit_code(-signal.SIGINT, ours, "true", Mock()) == 128 + signal.SIGINT


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.parametrize("command", [python(WORKING), IN_THE_BACKGROUND], ids=["itself", "what it has started"])
async def test_in_a_terminal_a_command_does_not_outlive_its_keeper_either(
    shell: Shell, number: signal.Signals, command: list[str]
) -> None:
    """There it stays in the foreground, and shares the keeper's group."""
    terminal, inside = os.openpty()
    keeper = subprocess.Popen(  # noqa: ASYNC220 - it is waited for in a thread
        [sys.executable, "-m", "paxoskv", "--endpoints", shell.endpoints, "lock", "jobs", *command],
        preexec_fn=lambda: os.login_tty(inside),
    )
    os.close(inside)
    with os.fdopen(terminal, "rb", buffering=0) as output:
        worker = int((await asyncio.to_thread(output.read, 100)).split()[0])
        assert os.getpgid(worker) == keeper.pid, "Ctrl-C reaches it"
        keeper.send_signal(number)
        await eventually(lambda: not is_alive(worker), PATIENCE_S)
        await asyncio.to_thread(keeper.wait, PATIENCE_S)


async def test_a_waiter_leaves_the_line_on_a_signal(shell: Shell, spawn: Spawn) -> None:
    holder = await spawn("lock", "jobs", *python(WAITING))
    await started(holder)
    waiting = await spawn("lock", "jobs", *python(WAITING))
    await eventually(lambda: len(shell.keys(b"jobs")) == 2, PATIENCE_S)
    waiting.send_signal(signal.SIGTERM)
    assert (await ending(waiting))[0] == failures.INTERRUPTED
    assert len(shell.keys(b"jobs")) == 1


async def test_a_released_lock_goes_to_the_waiter(shell: Shell, spawn: Spawn) -> None:
    holder = await spawn("lock", "jobs", *python(WAITING))
    await started(holder)
    waiting = await spawn("lock", "jobs", *python("print('mine')"))
    await eventually(lambda: len(shell.keys(b"jobs")) == 2, PATIENCE_S)
    holder.send_signal(signal.SIGTERM)
    assert await ending(waiting) == (0, b"mine\n", "")


async def test_a_command_runs_once_in_a_period(shell: Shell, spawn: Spawn) -> None:
    """A second host waits for the running job, and runs it if it fails."""
    jobs = ["lock", "--once-per", "15000000", "jobs"]
    failing = await spawn(*jobs, *python(WAITING))
    await started(failing)
    others = [await spawn(*jobs, "echo", "done") for _ in range(2)]
    await eventually(lambda: len(shell.keys(b"jobs/.job/")) == 3, PATIENCE_S)
    failing.send_signal(signal.SIGTERM)
    assert (await ending(failing))[0] == 40 + signal.SIGTERM
    assert sorted([await ending(other) for other in others]) == [(0, b"", ""), (0, b"done\n", "")]


async def test_holders_and_waiters_are_shown(shell: Shell, spawn: Spawn) -> None:
    for command in ("lock", "elect"):
        assert (await shell(command, "--who", "jobs")).code == failures.NOT_MET
    holder = await spawn("lock", "jobs", *python(WAITING))
    await started(holder)
    waiting = await spawn("lock", "jobs", "true")
    await eventually(lambda: len(shell.keys(b"jobs")) == 2, PATIENCE_S)
    first, second = (await shell("lock", "--who", "jobs")).out.decode().splitlines()
    assert re.fullmatch(rf"holds  1  \S+ process {holder.pid}  \(lock.*\)", first)
    assert re.fullmatch(rf"waits  2  \S+ process {waiting.pid}  \(lock.*\)", second)
    shown = (await shell("-o", "json", "lock", "--who", "jobs")).document["contenders"]
    assert [(one["token"], one["holds"]) for one in shown] == [(1, True), (2, False)]
    for wrong in (["lock", "--who", "jobs", "true"], ["elect", "--who", "jobs", "host7"], ["lock", "jobs"]):
        assert (await shell(*wrong)).code == failures.USAGE


async def test_waiting_for_a_lock_times_out_with_exit_code_1(spawn: Spawn) -> None:
    holder = await spawn("lock", "jobs", *python(WAITING))
    await started(holder)
    code, out, err = await ending(await spawn("-o", "json", "lock", "--wait", "0.2", "jobs", "true"))
    assert (code, json.loads(out)["code"]) == (1, "not_acquired")
    assert "'jobs' is held by somebody else" in err


async def test_a_lock_without_waiting_is_acquired_only_if_it_is_free(spawn: Spawn) -> None:
    assert (await ending(await spawn("lock", "--wait", "0", "jobs", "true")))[0] == 0
    holder = await spawn("lock", "jobs", *python(WAITING))
    await started(holder)
    assert (await ending(await spawn("lock", "--wait", "0", "jobs", "true")))[0] == failures.NOT_MET


@pytest.mark.parametrize("command", ["lock", "elect"])
async def test_without_a_quorum_nobody_is_said_to_hold_it(shell: Shell, spawn: Spawn, command: str) -> None:
    """A nightly job that is skipped for a reason that is none."""
    for node in shell.nodes:
        node.always["acquire"] = refuse(protocol.UNAVAILABLE)
    waiting = await spawn("-o", "json", command, "--timeout", "2", "--wait", "0.1", "jobs", "true")
    code, out, err = await ending(waiting)
    assert (code, json.loads(out)["code"]) == (failures.UNAVAILABLE, "unavailable")
    assert "no node answered in time" in err


async def test_a_deleted_key_ends_the_command(shell: Shell, spawn: Spawn) -> None:
    locked = await spawn("lock", "--ttl", "3600", "jobs", *python(WAITING))
    await started(locked)
    async with paxoskv.connect(shell.endpoints, timeout_s=PATIENCE_S) as kv:
        await kv.delete_range("jobs/")
    code, _, err = await ending(locked)
    assert (code, "its key was deleted" in err) == (failures.OUTCOME_UNKNOWN, True)


async def test_a_holder_of_etcd_is_shown_and_waited_for(shell: Shell, spawn: Spawn) -> None:
    async with paxoskv.connect(shell.endpoints, timeout_s=PATIENCE_S) as kv:
        await kv.put("jobs/abc", "", lease=await kv.grant(3600, id=0xABC, shared=True))
    assert (await shell("lock", "--who", "jobs")).out == b"holds  1  etcd client jobs/abc  (lock)\n"
    [shown] = (await shell("-o", "json", "elect", "--who", "jobs")).document["contenders"]
    assert shown.items() >= {"value": "", "token": 1, "holds": True, "key": "jobs/abc"}.items()
    assert (await ending(await spawn("lock", "--wait", "0", "jobs", "true")))[0] == failures.NOT_MET


async def test_a_lock_that_is_lost_ends_the_command(shell: Shell, spawn: Spawn) -> None:
    """P27: the holder may have lost the lock, so its command is signalled, and the exit code reports the doubt."""
    locked, _ = await holding_briefly(spawn, "lock", "--ttl", "1.5", "jobs", *python(WAITING))
    shell.nodes[0].store.pass_time(60)
    code, _, err = await ending(locked)
    assert code == failures.OUTCOME_UNKNOWN
    assert "lost" in err


@pytest.mark.parametrize(("command", "code"), [("no-such-command-at-all", NOT_FOUND), ("/", NOT_EXECUTABLE)])
async def test_a_command_that_cannot_be_run_gives_the_exit_code_of_a_shell(
    shell: Shell, spawn: Spawn, command: str, code: int
) -> None:
    assert (await ending(await spawn("lock", "jobs", command)))[0] == code
    assert is_free(shell)


async def test_a_missing_command_is_reported_without_waiting_for_the_lock(spawn: Spawn) -> None:
    """Otherwise a typo would be reported only when the lock is free, perhaps hours later."""
    holder = await spawn("lock", "jobs", *python(WORKING))
    await line(holder)
    assert (await ending(await spawn("lock", "jobs", "no-such-command")))[0] == NOT_FOUND


async def test_a_command_killed_by_a_signal_has_the_code_of_a_shell(spawn: Spawn) -> None:
    code, _, _ = await ending(await spawn("lock", "jobs", "sh", "-c", "kill -9 $$"))
    assert code == 128 + signal.SIGKILL


async def test_a_candidate_says_that_it_leads_and_resigns(shell: Shell, spawn: Spawn) -> None:
    leading = await spawn("elect", "jobs", "host7", "-o", "json")
    elected = json.loads(await line(leading))
    assert (elected["value"], elected["token"]) == ("host7", 1)
    listening = await spawn("elect", "--listen", "jobs", "-o", "json")
    assert json.loads(await line(listening))["leader"]["value"] == "host7"
    leading.send_signal(signal.SIGTERM)
    assert (await ending(leading))[0] == failures.INTERRUPTED
    assert json.loads(await line(listening)) == {"leader": None}
    assert is_free(shell)


async def test_a_leader_runs_a_command(spawn: Spawn) -> None:
    assert await ending(await spawn("elect", "jobs", "host7", "--", *python("print('leading')"))) == (
        0,
        b"leading\n",
        "",
    )


async def test_a_lost_leadership_is_told(shell: Shell, spawn: Spawn) -> None:
    leading, elected = await holding_briefly(spawn, "elect", "--ttl", "1.5", "jobs", "host7")
    assert re.fullmatch(rb"elected, token \d+\n", elected)
    shell.nodes[0].store.pass_time(60)
    assert (await ending(leading))[0] == failures.OUTCOME_UNKNOWN

"""Runs a command that must not outlive its lock: `python supervise.py SOCKET[,PASSED...] PLACE COMMAND...`.

This process stands between the lock's keeper (`locked_subprocess.py`) and the command, because the keeper may be killed
or paused. It imports only the standard library, and starts quickly. The command inherits the descriptors PASSED.

The keeper repeatedly sends the time until which the lock is certainly held, and signals for the command. If the socket
closes, the keeper has died. The command then gets SIGTERM, and SIGKILL before another client can get the lock. If the
time passes, the keeper is paused or cut off, and the lock is lost. The command then gets SIGTERM, and SIGKILL after
`GRACE_S`. If the time has already passed when this process starts, the command does not run at all. A
forwarded SIGTERM has no SIGKILL after it while the lock is held: its sender decides how long the command may take.

PLACE is `session` or `terminal`. With `session`, the command gets its own session, so that signals reach its
descendants. With `terminal`, it stays in the foreground, where Ctrl-C and Ctrl-Z reach it. A signalled shell exits at
once, and its children would continue without the lock. Processes that a stopped command leaves in its session are
therefore stopped too. Only Linux lists them. On other systems this works only with `session`, and only for the
command's own process group.
"""

from __future__ import annotations

import ctypes
import os
import select
import signal
import struct
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from subprocess import Popen

GRACE_S = 10.0
"""From SIGTERM to SIGKILL."""
ORDER = struct.Struct("=Bd")
"""To the supervisor: a signal to forward, `END` or 0, and the time (`now_s`) until which the lock is held."""
END = 255
"""The order to send SIGTERM, and SIGKILL after `GRACE_S`."""
REPORT = struct.Struct("=ii")
"""From the supervisor, once: the errno of starting the command, `TOO_LATE` or 0, and its process ID."""
TOO_LATE = -1
"""The command was not started, because the time had passed."""
OVERDUE = b"!"
"""Follows the report if the command is stopped because the time has passed. The keeper may know of a later renewal."""

_ORDERS_MAX = 4096
"""Read at once. This is more than a socket holds by default."""
_POLL_S = 0.02
_REPEATED_WITHIN_S = 1.0
"""`timeout` sends SIGTERM twice at once, and many programs take a second one as the order to skip their cleanup."""
_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36


def now_s() -> float:
    """Return the time on the clock that clients use for leases. It keeps running while the machine is suspended."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def main(channel: int, place: str, command: list[str], passed: Sequence[int] = ()) -> int:
    """Run the command and return its exit code, or 128 + N if signal N ended it."""
    wakes, wake = os.pipe()
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    # These signals are for the command. It does not inherit a handler, but it would inherit an ignored or blocked
    # signal, and might then miss the SIGTERM that says that the lock is lost.
    ignored = [number for number in signal.valid_signals() if signal.getsignal(number) == signal.SIG_IGN]
    for number in (signal.SIGCHLD, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, *ignored):
        signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    orders = _read_orders(channel)
    try:
        process = _start(command, passed, place == "session", orders[-1][1]) if orders else None
    except OSError as error:
        os.write(channel, REPORT.pack(error.errno, 0))
        return 0
    if process is None:
        with suppress(ConnectionError):
            os.write(channel, REPORT.pack(TOO_LATE, 0))
        return 0
    os.write(channel, REPORT.pack(0, process.pid))
    return _Supervision(channel, wakes, process, has_session=place == "session").run(orders)


def _read_orders(channel: int) -> list[tuple[int, float]]:
    """Wait for an order, and return all that have arrived. Return none if the keeper has died."""
    data = b""
    with suppress(ConnectionError):
        data = os.read(channel, ORDER.size * _ORDERS_MAX)
    return [] if len(data) % ORDER.size else list(ORDER.iter_unpack(data))


def _start(command: list[str], passed: Sequence[int], has_session: bool, expires_s: float) -> Popen[bytes] | None:
    """Start the command, unless the time `expires_s` has passed. Raises: OSError."""
    foreground = os.getpgrp()
    if not has_session:
        os.setpgid(0, 0)  # Ctrl-Z must not stop us too
    _control_process(_PR_SET_CHILD_SUBREAPER, 1)  # a container's first process would never reap orphans
    if now_s() >= expires_s:
        return None
    return Popen(
        command,
        pass_fds=passed,
        start_new_session=has_session,
        process_group=None if has_session else foreground,
        preexec_fn=lambda: _control_process(_PR_SET_PDEATHSIG, signal.SIGKILL),
    )


def _control_process(option: int, value: int) -> None:
    """Call prctl on Linux. On other systems the command survives if both this process and the keeper are killed."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, *(ctypes.c_ulong(each) for each in (value, 0, 0, 0)))


class _Supervision:
    """A running command and the state of its keeper. has_session: the command is a session leader."""

    def __init__(self, channel: int, wakes: int, process: Popen[bytes], has_session: bool) -> None:
        self._channel = channel
        self._wakes = wakes
        self._process = process
        self._has_session = has_session
        self._session = process.pid if has_session else os.getsid(0)
        self._has_keeper = True
        self._asked: set[int] = set()
        self._expires_s = self._kill_s = float("inf")
        self._terminated_s: float | None = None

    def run(self, orders: list[tuple[int, float]]) -> int:
        """Return the exit code of the command. If it was stopped, first wait for its descendants.

        orders: those that arrived before the command was started.
        """
        self._obey(orders)
        while self._process.returncode is None or (self._is_ending and (self._send(0) or self._orphans())):
            heard_s = now_s()  # all orders up to this time are read next, even if this process pauses
            self._wait()
            if heard_s >= self._expires_s:
                self._end()
            if self._is_ending:
                self._end_orphans()
            if now_s() >= self._kill_s:
                self._send(signal.SIGKILL)
        code = self._process.returncode
        return code if code >= 0 else 128 - code

    @property
    def _is_ending(self) -> bool:
        return self._terminated_s is not None

    def _wait(self) -> None:
        """Wait for a signal, an order or the deadline, and catch up. Poll while the command is being stopped."""
        left_s = _POLL_S if self._is_ending else self._expires_s - now_s()
        sources = [self._wakes, self._channel] if self._has_keeper else [self._wakes]
        ready, _, _ = select.select(sources, [], [], max(left_s, 0.0))
        if self._wakes in ready:
            os.read(self._wakes, 4096)
        self._reap()
        if self._channel in ready:
            self._obey(_read_orders(self._channel))

    def _obey(self, orders: list[tuple[int, float]]) -> None:
        """Run orders. Only the last one's time counts. An empty list means that the keeper has died."""
        if not orders:
            self._has_keeper = False
            self._end()
            self._kill_s = min(self._kill_s, self._expires_s)
            return
        _, self._expires_s = orders[-1]
        for number, _ in orders:
            if number == END or (number == signal.SIGTERM and now_s() >= self._expires_s):
                self._end()
            elif number == signal.SIGTERM:
                self._terminate()
            elif number:
                self._send(number)

    def _end(self) -> None:
        """Send SIGTERM to the command, and schedule SIGKILL after `GRACE_S`.

        If the time has passed, tell the keeper that the command's exit code does not mean that it has finished.
        """
        if self._kill_s != float("inf"):
            return
        if self._process.returncode is None and now_s() >= self._expires_s:
            with suppress(ConnectionError):
                os.write(self._channel, OVERDUE)
        self._kill_s = now_s() + GRACE_S
        self._terminate()

    def _terminate(self) -> None:
        """Send SIGTERM to the command, unless it has just got one. Its orphans get theirs in `_end_orphans`."""
        if self._terminated_s is None or now_s() - self._terminated_s > _REPEATED_WITHIN_S:
            self._terminated_s = now_s()
            self._asked.clear()
            self._send(signal.SIGTERM)

    def _end_orphans(self) -> None:
        """Stop the descendants that signals to the command do not reach."""
        for pid in self._orphans():
            with suppress(ProcessLookupError, PermissionError):
                if now_s() >= self._kill_s:
                    os.kill(pid, signal.SIGKILL)
                elif pid not in self._asked:
                    self._asked.add(pid)
                    os.kill(pid, signal.SIGTERM)

    def _orphans(self) -> list[int]:
        """Return the orphans in the command's session that this process has adopted.

        Members of the command's own process group are omitted, because they get its signals. Daemons have left the
        session.
        """
        try:
            with open(f"/proc/self/task/{os.getpid()}/children") as file:
                children = set(map(int, file.read().split())) - {self._process.pid}
        except OSError:
            return []
        found = []
        for pid in children:
            with suppress(ProcessLookupError):
                is_reached = self._has_session and os.getpgid(pid) == self._process.pid
                if os.getsid(pid) == self._session and not is_reached:
                    found.append(pid)
        return found

    def _reap(self) -> None:
        """Reap the command and its orphans if they have exited."""
        with suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if ended[0] == self._process.pid:
                    self._process.returncode = os.waitstatus_to_exitcode(ended[1])

    def _send(self, number: int) -> bool:
        """Signal the command, or its process group if it has one. 0 only probes. Return whether any process is left."""
        try:
            if self._has_session:
                os.killpg(self._process.pid, number)
            elif self._process.returncode is None:
                os.kill(self._process.pid, number)
            else:
                return False
        except ProcessLookupError:
            return False
        except PermissionError:  # it runs as another user, under sudo: keep the lock while it lives
            return True
        return True


if __name__ == "__main__":
    channel, *passed = map(int, sys.argv[1].split(","))
    sys.exit(main(channel, sys.argv[2], sys.argv[3:], passed))

"""The entry point of `paxoskv` and `python -m paxoskv`."""

from __future__ import annotations

import gc
import os
import signal

from paxoskv.internal.garbage import collect_seldom


def main() -> None:
    """Run the command line of this process, and exit with its code."""
    _open_missing_streams()
    # A parent may leave SIGCHLD ignored. The system would then discard the exit codes of this process's children.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if os.getpid() == 1:
        # The first process of a container ignores signals that have no handler. Commands that need to clean up
        # replace this handler.
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))
    # Importing creates many objects and little garbage, so the collector is slowed down before the imports below.
    collect_seldom()
    from paxoskv import cli
    from paxoskv.cli.common.options import make_input_wait

    make_input_wait()
    # The modules live until the process ends. Freezing them keeps the collector from scanning them again.
    gc.freeze()
    try:
        cli.main()
    finally:
        # The interpreter collects garbage several times as it exits, which would take a seventh of the time of a short
        # command. It skips frozen objects.
        gc.freeze()


def _open_missing_streams() -> None:
    """Open /dev/null for standard streams that were closed, as by `2>&-`.

    Otherwise other files would get their descriptors, and would receive the output.
    """
    for fd in range(3):
        try:
            os.fstat(fd)
        except OSError:
            # A new file gets the lowest free descriptor, which is `fd`.
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)


if __name__ == "__main__":
    main()

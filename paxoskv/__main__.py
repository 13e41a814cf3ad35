"""The process behind `paxoskv` and `python -m paxoskv`: the command line."""

from __future__ import annotations

import gc
import os
import signal

from paxoskv.garbage import collect_seldom


def main() -> None:
    """Run the command line of this process and leave with its exit code."""
    _open_missing_streams()
    if os.getpid() == 1:
        # The kernel spares the first process of a container every signal for which it has no handler. Whoever wants to
        # end in order puts another one in the place of this.
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))
    collect_seldom()  # before the rest is imported
    from paxoskv import cli

    gc.freeze()  # modules are never garbage
    try:
        cli.main()
    finally:
        gc.freeze()  # otherwise the interpreter collects several times on exit: a seventh of a short command


def _open_missing_streams() -> None:
    """Put /dev/null in the place of standard streams that were closed, as by `2>&-`.

    Something else would get their numbers, and be written to and closed as if it were they.
    """
    for fd in range(3):
        try:
            os.fstat(fd)
        except OSError:
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)  # it gets the lowest free number, which is this


if __name__ == "__main__":
    main()

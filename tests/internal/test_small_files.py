"""A file that is small by its nature is read whole, wherever it comes from."""

from __future__ import annotations

import os
import pty
import subprocess
import sys

from paxoskv.internal.small_files import read_small


def test_a_terminal_is_read_up_to_the_first_ctrl_d() -> None:
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, b"one\ntwo\n\x04for the next program\n\x04\x04")
        assert read_small(os.ttyname(terminal)) == b"one\ntwo\n"
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_a_pipe_that_is_filled_piece_by_piece_is_read_to_its_end() -> None:
    program = "import os\nfor _ in range(20_000): os.write(1, b'0123456789')"
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as writer:
        assert read_small(f"/dev/fd/{writer.stdout.fileno()}") == b"0123456789" * 20_000

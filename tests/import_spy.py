"""Runs a program, and reports each module that paxoskv's own code loads in a place where it must not.

    python tests/import_spy.py REPORT PROGRAM [ARGUMENTS]

PROGRAM is Python text. REPORT gets a line for each such module. This file imports nothing that paxoskv might need.
"""

import signal
import sys
import threading


class Spy:
    """A finder of modules that finds none."""

    def __init__(self, report):
        self.is_exiting = False
        self._report = report
        self._handlers = set()
        self._install = signal.signal

    def signal(self, number, handler):
        self._handlers.add(getattr(getattr(handler, "func", handler), "__code__", None))
        return self._install(number, handler)

    def find_spec(self, name, path=None, target=None):
        frames = []
        while frame := frames[-1].f_back if frames else sys._getframe(1):
            frames.append(frame)
        modules = [frame.f_globals.get("__name__", "") for frame in frames]
        importer = next(module for module in modules if "importlib" not in module)
        if importer.startswith("paxoskv") and (place := self._forbidden_place(frames)):
            with open(self._report, "a") as report:
                print(f"{importer} imports {name} {place}", file=report)

    def _forbidden_place(self, frames):
        if self.is_exiting:
            return "at the exit"
        if any(frame.f_code in self._handlers for frame in frames):
            return "in a signal handler"
        if not any(frame.f_globals.get("__name__") == "asyncio.runners" for frame in frames):
            return ""
        if threading.current_thread() is not threading.main_thread():
            return "on the client's thread"
        return "on the node's loop" if "paxoskv.node.server" in sys.modules else ""


if __name__ == "__main__":
    spy, program = Spy(sys.argv[1]), sys.argv[2]
    del sys.path[0], sys.argv[1:3]
    signal.signal = spy.signal
    sys.meta_path.insert(0, spy)
    try:
        exec(program, {"__name__": "__main__"})
    finally:
        spy.is_exiting = True

"""The program that runs seeds for `seed_runner`."""

from __future__ import annotations

from paxoskv.verification.simulator.seed_runner import Task
from paxoskv.verification.workers import serve

if __name__ == "__main__":
    serve(Task, Task.run)

"""Runs the production code with simulated time, network, disks, clocks and processes.

    result = run_seed(17)            # one life of a cluster, the same one every time
    result.passed, result.violation  # what went wrong, if anything did

The server and the client run almost unchanged, including the journal, group commit, links, handshake and retries. They
use an event loop in simulated time, TCP-like connections, and in-memory SQLite behind a faulty device. One seed
determines the whole run, which is called a life. A failure can therefore be repeated, traced and shrunk.

The simulator never reads real clocks, opens sockets or files, or depends on PYTHONHASHSEED.

Where to start reading: `world` (time) and `run` (one run), which puts these parts together:

- `plans`: what happens in a run, drawn from its seed.
- `machines`: processes, network and disks, and the nodes on them.
- `workloads`: the clients and operators.
- `faults`: what goes wrong. They act on the `fault_context`.
- `checks`: what must hold. They compare the nodes with the state machine in `reference`.
- `tracing`: traces, the coverage of rare events, diagrams and stories.

`seed_runner` and `seed_worker` run many seeds in several processes.
"""

from __future__ import annotations

from paxoskv.verification.simulator.faults import CATALOGUE
from paxoskv.verification.simulator.plans.plan import Plan
from paxoskv.verification.simulator.plans.random_plans import draw
from paxoskv.verification.simulator.run import Result, run_plan, run_seed
from paxoskv.verification.simulator.seed_runner import Totals, run_seeds
from paxoskv.verification.simulator.tracing.rare_events import MARKS

__all__ = ["CATALOGUE", "MARKS", "Plan", "Result", "Totals", "draw", "run_plan", "run_seed", "run_seeds"]

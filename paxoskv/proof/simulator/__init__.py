"""Runs the production code with simulated time, network, disks, clocks and processes.

    result = run_seed(17)            # one life of a cluster, the same one every time
    result.passed, result.violation  # what went wrong, if anything did

The server and the client run almost unchanged, including the journal, group commit, links, handshake and retries. They
use an event loop in simulated time, TCP-like connections, and in-memory SQLite behind a faulty device. One seed
determines the whole run, which is called a life. A failure can therefore be repeated, traced and shrunk.

The simulator never reads real clocks, opens sockets or files, or depends on PYTHONHASHSEED.

Where to start reading: `world` (time), `run` (one run), `plan` and `swarm` (from a seed to a plan).

- The environment: `loop`, `process`, `network`, `links`, `transport`, `disk`.
- Faults: `faults`, `scene` (where they are injected), `knobs` (tiny limits).
- Servers: `cluster`, `node`.
- Workloads: `client`, `calls`, `watches`, `bulk`, `rude`, `users`, `replacement` (of members), `sessionless`
  (as etcd's clients), `deploys` (of embedded replicas).
- Plans for rare situations: `read_leases`, `changing_members`, `long_slots`, `quota`.
- Checks: `oracle` (disks and state machines), `judge` (replies to clients), `ending` (progress after healing),
  `clock_gains` (how early a lease may end), `expiry` (how late), `read_watch` (what a read waits for).
- The reference state machine: `model`, `model_operations`, `model_history`, `model_lines`, `key_leases`,
  `permissions`, `electorate`.
- Many runs: `runner`, `worker`, `shrink`, `saved`.
- Traces and coverage of rare events: `trace`, `sightings`, `marks`.
- Drawing a short run: `chronicle`, `page`. Scripted runs that teach Paxos: `stories`, `story_stage`, `story_page`.
"""

from __future__ import annotations

from paxoskv.proof.simulator.faults import CATALOGUE
from paxoskv.proof.simulator.marks import MARKS
from paxoskv.proof.simulator.plan import Plan
from paxoskv.proof.simulator.run import Result, run_plan, run_seed
from paxoskv.proof.simulator.runner import Totals, run_seeds
from paxoskv.proof.simulator.swarm import draw

__all__ = ["CATALOGUE", "MARKS", "Plan", "Result", "Totals", "draw", "run_plan", "run_seed", "run_seeds"]

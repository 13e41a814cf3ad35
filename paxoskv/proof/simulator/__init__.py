"""A cluster in a world of its own: simulated time, network, disks, clocks and processes around the production code.

    result = run_seed(17)            # one life of a cluster, the same one every time
    result.passed, result.violation  # what went wrong, if anything did

Almost everything that runs is production code, unchanged: the server with core, state machine, journal, group commit,
links, handshake and client port, and the client with its retries. It runs on an event loop in simulated time
(`loop`), on TCP-like connections (`network`) and on SQLite in memory behind a device that fails (`disk`). One seed
decides everything, so a failure is repeated by its seed, told message by message, and shrunk to a few faults.

What judges: `agreement` (the safety rules of Paxos), `oracle` (disks and state machines), `model` (a second state
machine), `judge` (what clients were told, online and with `paxoskv.proof.checker`), `ending` (progress once a quorum is
healed). What breaks things: `faults`, one declaration per kind, and `knobs`, constants made tiny. `marks` says which
rare events were never seen.

What it never does: look at real clocks, open sockets or files, or depend on PYTHONHASHSEED.

Where to start reading: `world` (time), `run` (one run), `plan` and `swarm` (what a seed means), `faults` and `scene`
(where they are injected). What the world is made of: `loop`, `process`, `network`, `links`, `bottleneck`, `transport`,
`disk`. Who lives in it: `cluster`, `node` and `instrumented` (the servers), `client` and `calls`, `holder` (of leases),
`onlooker` (of watches), `bulk` and `rude` (the programs), `users` (who may do what), `replacement` (an operator, and
new nodes). `read_leases` and `changing_members` make lives for what few lives would meet. What the judges know: `model`
with `model_operations`, `model_history`, `key_leases`, `permissions` and `electorate`; `question`, `ledger`,
`watch_check`, `read_leases`, `bounds`. Around a run: `runner` and `worker` (many seeds), `shrink` and `saved` (a
failure made small, and kept), `story`, `logbook` and `sightings` (what has happened, and which marks were reached),
`chronicle`, `lesson`, `diagram` and `page` (a small life, drawn).
"""

from __future__ import annotations

from paxoskv.proof.simulator.faults import CATALOGUE
from paxoskv.proof.simulator.marks import MARKS
from paxoskv.proof.simulator.plan import Plan
from paxoskv.proof.simulator.run import Result, run_plan, run_seed
from paxoskv.proof.simulator.runner import Totals, run_seeds
from paxoskv.proof.simulator.swarm import draw

__all__ = ["CATALOGUE", "MARKS", "Plan", "Result", "Totals", "draw", "run_plan", "run_seed", "run_seeds"]

"""The verification tools behind `paxoskv simulate`, `check` and `verify`. The server does not use them.

`simulator` runs the production code in a deterministic simulation. `testbed` injects faults into temporary clusters of
real processes, and `paxoskv.testing` uses it too. `verifier` runs workloads on such clusters. `checker` checks the
histories of both kinds of run. `report` renders the HTML pages of all three commands. `workers` spreads long runs over
several processes.

exemptions.md lists the checks that these tools skip or soften.
"""

"""A throwaway cluster of real processes that can be broken on purpose, without any privilege.

Nodes are killed and paused by signals, links go through a proxy each, disks and clocks through a small library under
the process. `paxoskv.proof.verifier` torments such clusters to judge the store, and `paxoskv.testing` hands them to
users' tests. `paxoskv.launcher` starts, signals and awaits the processes.

What it never does: decide what to break, judge, or leave a process behind, also when its own process is killed (Linux).

Where to start reading: `cluster` (the nodes), `changes` (of its members), `links` (a network of proxies), `shim` (disk
and clock faults), `process` (blocked output), `builds` (other versions, and `newer`, the next one).
"""

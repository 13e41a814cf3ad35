"""A temporary cluster of real processes with fault injection, which needs no privileges.

Signals kill and pause nodes. Each link goes through a proxy, and disks and clocks through a small preloaded library.
`paxoskv.verification.verifier` tests the store on such clusters, and `paxoskv.testing` offers them to users' tests.
`paxoskv.launcher` starts, signals and awaits the processes.

The testbed neither chooses faults nor checks results. On Linux it leaves no process behind, even if it is killed.

Where to start reading: `cluster` (the nodes), `member_changes` (of its members), `links` (a network of proxies), `shim`
(disk and clock faults), `node_versions` (other versions, and `fake_next_version`, the next one), `quota_exhaustion`
(clients that fill the store).
"""

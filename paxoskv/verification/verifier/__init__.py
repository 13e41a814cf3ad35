"""Injects faults into a real cluster under load, and checks the results.

A run starts a temporary cluster on free ports and records the operations of real clients. It injects faults from a
seeded plan, repairs them, waits for the nodes to converge, and reads every key back. The checker then tests
linearizability. Independent checks confirm that no acknowledged write is lost, no unwritten value appears, counters are
exact, leases and keys expire on time, digests match, and exactly the expected nodes have exited.

The verifier needs no privileges and contacts no other machine. It never breaks more than a minority of the disks at
once, and never reports a fault as passed if it could not be injected. Its checks share no code with the server. Only
`paxoskv.verification.testbed` uses server code, to configure the nodes and create their journals.

Where to start reading: `run` (the steps of a run).

- Faults: `faults` (the kinds), `nemesis` (timing), `cluster_under_test` (their targets, and the status of the nodes).
- Recording: `workload` (clients), `watch_recorder` (watches), `watch_lag_estimate` (the writes that may leave a watch
  behind).
- Through etcd's API: `etcd_workload`. Through every port, for the fault of memory: `large_reply_workload`,
  `lock_holding_client`.
- Leases and TTLs: `expiry_workload` (clients), `expiry_checks` (their judge).
- Locks, elections and queues: `recipe_workload`, `recipe_worker`.
- Reports of health: `status_accuracy`.
- Results: `verdict`, `report`.
- `exhaustive` tests every sync and every byte.
"""

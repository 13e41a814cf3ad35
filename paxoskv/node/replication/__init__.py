"""Connects the Paxos core to the journal, the peers and the state machine.

Where to start reading: `engine` (carries out the effects of the core), and `ticker` (its timer).

- For peers: `catch_up` (sends missing slots), `dead_link_detection`.
- `upgrade` decides when the log starts to use new features.
- Time: `log_time` (by which leases expire), `staleness` (the age of the applied state).
- `reconfiguration_planner` computes the result of a change of members, and `paxos_refusal_reasons` records what the
  core refused.
"""

"""Surveys a cluster and judges it, for `status`, `doctor` and the web page.

Where to start reading: `survey` (the status of every node), then `problems` (what is wrong, and its remedy).

- `problems` collects the findings of `members`, `certificates`, `revocations` and `quota`.
- `suggested_commands` has the commands of the remedies, and knows when a restart is safe.
- `instability` notes changes of the leader, and stalls. `clients` asks who uses the cluster, and sets blocks.
"""

"""Calls for operators.

- Diagnosis: `cluster_status` (the status of every node), `member_diagnosis`, `certificate_diagnosis`, `quota_usage`,
  `revocation_diagnosis` and `diagnosis` (problems), `suggested_commands` (their commands, and when a restart is safe),
  `instability` (changes of the leader, and stalls).
- Administration: `users`, `members`, `jobs`, `queues`, `backup`, `key_sizes` (what fills the store), `upgrade`,
  `change_outcomes` (what became of a change), `clients` (who uses the cluster, and blocks).
"""

"""Calls for operators.

- Diagnosis: `survey` (the status of every node), `availability`, `quota` and `advice` (problems), `remedies` (their
  commands, and when a restart is safe).
- Administration: `users`, `members`, `jobs`, `backup`, `sizes` (what fills the store), `upgrade`, `outcomes` (what
  became of a change).
"""

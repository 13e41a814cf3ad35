"""Calls for operators.

- Diagnosis: `survey` (the status of every node), `availability` and `advice` (problems and remedies).
- Administration: `users`, `members`, `backup`.
"""

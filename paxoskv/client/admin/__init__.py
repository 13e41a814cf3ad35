"""Calls for operators.

Where to start reading: `members` with `change_outcomes` (what became of a change), then `users`, `jobs`, `queues`,
`backup`, `key_sizes` (what fills the store) and `upgrade`.
"""

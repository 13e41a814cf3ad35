"""Calls for operators.

Where to start reading: `members` with `change_outcomes` (what became of a change), then `users`, `jobs`, `queues`,
`backup`, `key_sizes` (what fills the store) and `upgrade`.

`queue_listing` lists the items and keys of one queue, and `queue_tending` changes them, both through `queue_access`.
The web page uses them too, so they import no recipe.
"""

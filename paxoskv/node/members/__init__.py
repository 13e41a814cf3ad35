"""Changes of the cluster.

Where to start reading: `member_changes`, with `tolerance` (how many nodes can fail). `leader_transfer` moves the
leadership. `resizing` has the rules by which embedded replicas grow and shrink their cluster, and `resizer` runs them.
`waits` has the warnings of a replica that is not ready.
`applicants` keeps out a node that is too small for the data.
"""

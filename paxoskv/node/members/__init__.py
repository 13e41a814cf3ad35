"""Changes of the cluster.

Where to start reading: `member_changes`, with `fault_tolerance` (how many nodes can fail). `leader_transfer` moves the
leadership. `auto_resize_rules` has the rules by which embedded replicas grow and shrink their cluster, and
`cluster_resizer` runs them. `waits` has the warnings of a replica that is not ready. `join_memory_check` keeps out a
node that is too small for the data.
"""

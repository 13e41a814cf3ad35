"""What happens in a run: its settings, its workload and its faults.

Where to start reading: `plan` (the description of a run), `swarm` (from a seed to a plan), `knobs` (tiny limits).

- Plans for rare situations, some with a check of their own: `bulk` (large values), `changing_members`, `long_slots`,
  `quota`, `read_leases`.
- Plans that have failed: `shrink` makes one smaller, and `saved` reads one from a file.
"""

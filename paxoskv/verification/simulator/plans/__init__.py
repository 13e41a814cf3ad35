"""What happens in a run: its settings, its workload and its faults.

Where to start reading: `plan` (the description of a run), `random_plans` (from a seed to a plan), `knobs` (tiny
limits).

- Plans for rare situations, some with a check of their own: `large_values`, `changing_members`, `slow_commands`,
  `quota`, `read_leases`.
- Plans that have failed: `shrink` makes one smaller, and `plan_files` reads one from a file.
"""

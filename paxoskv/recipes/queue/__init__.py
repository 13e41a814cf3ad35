"""A queue, its consumers, and its items with a key or a time.

Where to start reading: `queue`, then `items` (what a consumer receives).

- Taking an item: `free_items` finds one, `claims` claims it, and `removal` removes it. `consumer_memory` is what
  consumers keep between their calls.
- Keys and times: `records` decides, `schedules` reads and writes, `mover` moves what is due, and `sweep` deletes what
  is left over. `clock_check` notices a wrong date.
- `worker` claims items for as long as a program runs, and `run` calls the work for one of them.
"""

"""A queue, its consumers, and its items with a key or a time.

The store decides who gets which item, by the rules in `paxoskv.kv.queues`.

Where to start reading: `queue`, then `items` (what a consumer receives).

- `operations` sends an operation to the store, or to `fallback` until an upgrade is finished.
- Putting: `batches` puts many values, and `schedules` those with a key or a time.
- Taking: `waiting` waits until something is ready, `claims` claims it, and `removal` removes it. `clock_check`
  notices a wrong date, and `sweep` and `mending` repair what a deletion by hand has left.
- `worker` claims items for as long as a program runs, and `run` calls the work for one of them. `background`
  keeps a worker for which no caller waits, and `ready` takes the worker's place in tests. `plans` lets the work
  differ from item to item.
- For operators: `access` lets `paxoskv.client.admin` list and change the items, and `complaints` stores
  the trouble that only a consumer knows of.

`verdicts` decides what becomes of an item that is not done. `last_chance` runs a suspect alone before it is parked, and
`own_runs` lets work remove its own key.
"""

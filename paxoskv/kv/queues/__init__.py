"""What the operations on a queue do to its keys (P88). Logs are replayed, so none of this may change after a release.

Where to start reading: `keys` (all that the rules may ask of a store), then `exchange` (who gets which item).
`schedules` has the rules for items with a key or a time, and `records` their stored form. `ends` says what becomes of
a claimed item, and `tallies` how that is counted. `amendments` has the changes of an operator. `rules` is the way in.
`unread` is the stored form of a report about a schedule.

Nothing here does I/O or reads a clock. Any user may have written anything into a queue's keys, so a value that no queue
has written counts as absent. Only a damaged last number refuses an operation, because a new number might repeat.
"""

"""A queue whose items are calls of functions.

Where to start reading: `tasks` (the queue), then `task` (one function, and the stored form of its calls). `arguments`
converts the arguments of a call, and `registry` finds the function for an item.
"""

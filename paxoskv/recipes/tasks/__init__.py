"""A queue whose items are calls of functions.

Where to start reading: `tasks` (the queue), then `task` (one function, and the stored form of its calls). `arguments`
matches a call with the function's parameters, `values` converts each argument, and
`registry` finds the function for an item.
"""

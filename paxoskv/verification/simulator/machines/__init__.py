"""The simulated machines, and the production servers that run on them.

Where to start reading: `process` and its event `loop`, then `network` with its `links` and `transport`, and `disk`.
A `node` is the production server on these, and a `cluster` holds the nodes.
"""

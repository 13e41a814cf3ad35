"""A faulty network: one small proxy per directed link, all in a separate process.

Node 1 connects to the proxy `1>2` instead of node 2, through the `routes` setting. Clients connect to `c>2`. The faults
of direction `1>2` apply to data from 1 to 2, and those of `2>1` to replies on the same connection. The proxies split
the stream into frames, so they can drop, delay, duplicate, reorder or corrupt a single frame.

Where to start reading: `link_faults`, `link` (one proxy), `proxy_process`, `network` (the
control interface).
"""

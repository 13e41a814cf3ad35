"""Starts, signals and awaits node processes on this machine.

`paxoskv cluster`, `paxoskv.testing`, the testbed, the scripts and the tests all launch their nodes with this package.
Each of them chooses its own directories and settings. Fault injection is in `paxoskv.verification.testbed`.

Where to start reading: `process` (one run of a node), `nodes` (a node across restarts, and waiting for it),
`node_process_signals` (nodes that another command started), `ports`.
"""

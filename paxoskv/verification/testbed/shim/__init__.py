"""Injects disk and clock faults into one node, without privileges.

A small C library, shim.c, is compiled at the start of a run and loaded with LD_PRELOAD. It can delay, hang or fail
syncs, fail writes, shift or speed up clocks, and kill the process at the k-th sync. It is controlled through one page
of shared memory per node, so commands take effect immediately and need no reply.

Start with `library` (the build, its self-test and the commands), then shim.c.
"""

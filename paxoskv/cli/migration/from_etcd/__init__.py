"""`import --from-etcd`: copy the keys and leases of a running etcd, then follow its changes.

Where to start reading: `command` (options, signals and output), `mirror` (copying and following), `write_plan` (which
writes make the keys equal), `etcd_reader` (reading from etcd, through any of its members).
"""

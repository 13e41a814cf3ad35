"""Backups: a cluster's whole state in one SQLite file, and restoring a cluster from it.

    keys      key, value, created, modified, version, lease; `readable` shows the same as text
    leases    lease, ttl_ms, remaining_ms
    facts     where it comes from, how far it reaches, digests, users and roles (`rights`); each with its meaning
    last line a checksum of every byte before it

A `lease` of 0 means none. A key with its own TTL has 2^62 plus its time of expiry there, on the clock of the fact
`log_time_ms`.

`writer` writes a backup from the pieces that a node sends, into one of the `destinations`. `reader` reads and validates
one. `schema` defines the tables and the checksum line. `unnamed_database` holds a backup that comes from a pipe or goes
into one. `restore` creates a new cluster from a backup, and `first_revision` decides where it starts. `convert` writes
a backup on a node, for clients of etcd. `rotation` keeps a folder of daily backups. `users_and_roles` converts the fact
`rights`.

Client sessions are not included, because a restored cluster cannot know the outcome of later writes.
"""

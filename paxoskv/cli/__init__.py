"""The command line: click commands, one file a family. `main` is the entry point.

It parses, asks a node or a local process, and prints: text for people, or with `-o json` exactly one JSON document.
It never decides anything about data, and no traceback reaches a user: an error is one line (what, why, what to do)
and an exit code.

    0 done                                         3 unavailable: surely not applied
    1 not found, a comparison failed, or refused   4 outcome unknown: perhaps applied; or a lock was lost
    2 usage, or a bad request                      5 corrupt or quarantined
    70 a bug of ours                               77 nobody has logged in, or the user may not do that
    74 done, but the output cannot be written      141 done, but the reader of the output has left
    130 interrupted by Ctrl-C                      6, 75: of `node` alone, in `paxoskv.node.exits`

Where to start reading: `app` (the commands and how their errors end), `groups` and `hints` (what was meant by one that
there is not), `options`, `access`, `asking`, `output`, `failures` and `signals` (what all share), `envfiles`, `keys`
(the simplest family), `ranges` and `removal`, `transactions` and `txn` (their language), `watch`, `leases`, `holding`,
`child` and `supervise` (locks around a command), `shell` and `prompt`, `status`, `transfer`, `member` and `newcomers`,
`looking` (at all nodes), `doctor`, `top`, `sysdump`, `users` and `roles`, `remembering` (who has logged in), `cluster`
and `local` (nodes on this machine), `node`, `certs` and `authority`, `backup`, `restore` and `recover`, `exporting` and
`importing` with `entries`, `foreign`, `from_etcd`, `drafts` and `progress`, `inspect`, `bench` with `load` and `tally`,
`simulate`, `verify`, `exhaustive` and `check` (the proof), `docs`.
"""

from __future__ import annotations

from paxoskv.cli.app import main

__all__ = ["main"]

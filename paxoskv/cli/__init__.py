"""The command line, built on click, with one module per family of commands. `main` is the entry point.

A command parses its arguments, calls a node or a local process, and prints text or one JSON document. It makes no
decisions about data. Users never see a traceback. An error is one line (what happened, why, and what to do) and an exit
code. The exit codes are defined in `failures` and `paxoskv.node.exits`, and explained in docs/commands.md.

Where to start reading: `app` (the list of commands), then `keys` (the simplest family).

- Shared code: `options`, `runner`, `output`, `progress`, `atomic_files`, `failures`, `signals`, `envfiles`.
- Suggestions for unknown commands: `hints`.
- Data: `ranges`, `browsing`, `delete`, `transactions` and `txn` (their syntax), `watch`, `leases`.
- Running a command under a lock: `locks`, `child`, `supervise`.
- The shell and the manual: `shell`, `prompt`, `docs`.
- Diagnostics: `surveys` (queries all nodes), `status`, `doctor`, `top`, `sysdump`.
- Nodes and members: `node`, `cluster` and `local`, `transfer`, `upgrade`, `member` and `member_changes`.
- Security: `users`, `roles`, `certs`, `authority`.
- Backups: `backup`, `restore`, `recover`, `inspect`.
- Export and import: `exporting`, `importing`, `import_parser`, `import_formats`, `import_remarks`, `from_etcd`.
- Benchmarks: `bench`, `load`.
- Verification: `simulate`, `verify`, `exhaustive`, `check`.
"""

from __future__ import annotations

from paxoskv.cli.app import main

__all__ = ["main"]

"""The command line, built on click, with one module per family of commands. `main` is the entry point.

A command parses its arguments, calls a node or a local process, and prints text or one JSON document. It makes no
decisions about data. Users never see a traceback. An error is one line (what happened, why, and what to do) and an exit
code. The exit codes are defined in `failures` and `paxoskv.node.runtime.exits`, and explained in docs/commands.md.

Where to start reading: `app` (the list of commands), then `data`. Each line imports only lines below it:

- `shell` with its `shell_prompt` and `shell_words`, and `app`.
- `admin` (nodes and members), `backups`, `data` (keys and leases), `verification` (benchmarks and tests), `docs`.
- `locks` (also elections, jobs and queues), `diagnose` (status and problems), `migration` (export and import).
- `local`: the files and processes of a cluster on this machine.
- `security`: users, roles and certificates.
- `common`: options, output and errors.
"""

from __future__ import annotations

from paxoskv.cli.app import main

__all__ = ["main"]

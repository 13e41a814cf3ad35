"""The process around a node, and what happens to a directory before a node runs on it.

Where to start reading: `main` (event loop, signals and exit code), with `service_manager` (systemd).

- A new member: `preflight` (checks), `joining` (asks for a number), `obsolete` (directories of replaced members).
- A stopped node: `offline` (inspects a directory), `rescue` (recovers a state from it).
- A founding member without a configuration file: `charter`.
"""

"""The process around a node, and what happens to a directory before a node runs on it.

Where to start reading: `main` (event loop, signals and exit code), with `systemd_notify`.

- A new member: `join_preflight` (checks), `joining` (asks for a number), `obsolete_directory` (directories of replaced
  members).
- A stopped node: `offline_inspection` (inspects a directory), `state_salvage` (recovers a state from it).
- A founding member without a configuration file: `founding_record`.
"""

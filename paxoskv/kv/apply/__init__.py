"""Runs one command: `permission_checks` allows it, and `execution` carries it out within an `atomic_change`."""

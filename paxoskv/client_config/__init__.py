"""Finds the cluster and the credentials that a command, or `connect()` without endpoints, uses by default.

Where to start reading: `defaults` (the order of the sources), `access` (certificates and login), `choices` (the file
that describes a local cluster), `secret` (TLS from a shared secret), `certificates` (those that paxoskv issues).

Every command imports this package, so it loads little.
"""

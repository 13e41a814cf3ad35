"""The port for the clients of paxoskv.

Where to start reading: `clients` (connections), then `requests` (a handler for each kind), `bundles` (many requests at
once) and `backups`. `local_connection` is a connection without a socket.
"""

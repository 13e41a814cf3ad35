"""Lets a client live safely in the application's process: beside its threads, greenlets, signals and log handlers.

Where to start reading: `hooks` (the hooks and the event loop that clients add to their process), `caller_identity` (the
calling thread or task), and `native_threads` (keeps user code away from renewals).

`safe_logging` keeps log handlers harmless, and lets real threads log beside the greenlets of gevent and eventlet.
`warn_once` writes the warnings about slips in the application.
"""

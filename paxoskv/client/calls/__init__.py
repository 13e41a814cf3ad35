"""The client's larger families of calls, one module each. They build requests and turn replies into results.

All derive from `base.Calls`, which holds the view's deadline, key prefix and guards.

Where to start reading: `base`, `keys` (the simplest family) with `bulk_writes`, `ranges`, `watches`, `ls_and_history`,
`leases`, `cluster`. `partial_writes` words the error of a call that makes several writes.
"""

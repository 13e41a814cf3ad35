"""The client's larger families of calls, one module each. They build requests and turn replies into results.

All derive from `base.Calls`, which holds the view's deadline, key prefix and guards.

Where to start reading: `base`, `keys` (the simplest family), `ranges`, `watches`, `ls_and_history`, `leases`,
`cluster`.
"""

"""A second, simpler state machine. The checks compare the production one with it.

Where to start reading: `model`, then `model_operations` and `model_history`. Its other parts are `model_lines` (who
waits for a lock), `key_leases`, `permissions` and `electorate` (the members of each slot).
"""

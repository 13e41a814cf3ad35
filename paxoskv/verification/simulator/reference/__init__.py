"""A second, simpler state machine. The checks compare the production one with it.

Where to start reading: `model`, then `model_operations` and `model_history`. Its other parts are `model_wait_queues`
(who waits for a lock), `model_queues`, `key_leases`, `permissions` and `membership` (the members of each slot).
"""

"""What a node reports about itself.

Where to start reading: `report`, with the counters since the start. It draws on `activity_samples` (samples, disk and
memory). `client_oversight` lists and blocks clients, and `client_census` counts their requests.
"""

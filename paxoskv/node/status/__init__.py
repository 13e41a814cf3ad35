"""What a node reports about itself.

Where to start reading: `report`, with the counters since the start. It draws on `activity_samples` (samples, disk and
memory).
"""

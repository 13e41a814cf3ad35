"""What a node reports about itself.

Where to start reading: `report`. It draws on `counts` (since the start) and `recent` (samples, disk and memory).
"""

"""What a node reports about itself.

Where to start reading: `report`. It draws on `counts` (since the start), `recent` (samples) and `footprint` (disk and
memory).
"""

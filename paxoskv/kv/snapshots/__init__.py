"""Saves and compares whole states.

A `snapshot` reads the store through a `record_iterator` while writes go on. Replicas compare their `past_digests`.
"""

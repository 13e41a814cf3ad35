"""Watches: sends the changes of keys from a node's history to the clients that have asked for them.

Where to start reading: `scheduling` decides which watches are served next. `groups` has their positions in the history,
`catch_up` serves those that are behind, and `index` finds the watches of a key.
"""

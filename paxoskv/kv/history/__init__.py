"""The past of the keys, for watches and for reads at an earlier revision.

`recent_changes` keeps its events in `revision_segments`. After older events are dropped, `deleted_ranges` and
`watch_skippable_revisions` can still show that a watch has missed nothing.
"""

"""Periodic jobs, which run once per period on any one host.

Where to start reading: `periodic_job`, with `records` (what it stores), `decisions` (what to do when) and
`attempt_runner` (one attempt). `timetable` keeps schedules, and `scheduler` keeps all jobs of a process.
"""

"""Predicts what a command takes before it is proposed: time in `command_cost`, and memory in `memory_growth`.

`queue_growth` has the part of the latter that concerns queues.
"""

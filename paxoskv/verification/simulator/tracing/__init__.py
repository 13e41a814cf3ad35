"""Shows what has happened in a run, as text, as counts or as a diagram.

Where to start reading: `trace` (one line for each event).

- Which rare events the runs have reached: `rare_events` names them, and `rare_event_detection` counts them.
- The diagram of a short run: `event_recorder` records it, and `sequence_diagram` draws it.
- Scripted runs that teach Paxos: `teaching_stories`, `story_player`, `story_slides`.
"""

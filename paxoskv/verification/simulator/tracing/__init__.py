"""Shows what has happened in a run, as text, as counts or as a diagram.

Where to start reading: `trace` (one line for each event).

- Which rare events the runs have reached: `marks` names them, and `sightings` counts them.
- The diagram of a short run: `chronicle` records it, and `page` draws it.
- Scripted runs that teach Paxos: `stories`, `story_stage`, `story_page`.
"""

"""The report of a run: figures computed from the evidence, shown as terminal text, an HTML page or JSON.

Where to start reading: `figures`, then the forms: `text`, `document`, `page`.
"""

"""Reports as pages: one document format and one viewer for `check`, `verify`, `simulate` and the measurements.

A tool describes its result as a `Report`, which is plain data. The viewer turns it into an HTML page that loads no
other file and can be read without JavaScript. The page also contains the document as JSON.

Where to start reading: `document` (the parts of a report, and the only place where text is escaped), `viewer`.
"""

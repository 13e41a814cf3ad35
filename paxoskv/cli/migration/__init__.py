"""Commands that move keys out of and into a cluster.

Where to start reading: `exporting` and `importing`. Files are read by `import_parser`, with `import_formats` (other
stores), or by `import_settings`. `import_batches` holds the keys back until the file is checked, and `import_writer`
writes them. `export_stream` prints an export. `from_etcd` copies a running etcd.
"""

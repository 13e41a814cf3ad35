"""Small modules that several packages share. None of their names is public.

- Encoding and decoding: `packing`, `untrusted`, `durations` and `textfiles`.
- A node's time and memory: `scheduler`, `backlog`, `uploads` and `garbage`.
- Measuring: `histogram` and `sockets`.
- Starting processes: `interpreter` and `starter`.
"""

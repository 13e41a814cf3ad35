"""Bytes on TCP: frames, the client protocol, the messages of peers, and the links they travel on.

It moves and validates; it decides nothing.

Where to start reading: `frames` (where a message begins and ends), `protocol` (what clients say), `peering` and
`codec` (what nodes say first, and then), `checks` (of what stands in a payload), `shapes` (the same for the commonest
messages, in one call), `stream` (a connection, whichever
side it is), `link` (ours to one peer), `dialling` (how a host is reached), `patience` (how long others may keep
silent), `flow` (large values beside what is urgent), `tls`, `handshakes`, `node_names` and `certified` (who may speak,
and for how long), `passwords`, `addresses` (`host:port` as text).
"""

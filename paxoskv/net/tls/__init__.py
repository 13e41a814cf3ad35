"""Certificates and TLS connections.

Where to start reading: `contexts` (built from files), then `certificate_names` (which node or user a certificate
names).

- Files: `pem_files`, `certificate_lifetimes` (when to renew), `revoked_keys`, `public_keys` (their format).
- Accepted connections: `handshake_throttle`, `read_size`, `write_buffering` (writing and closing).
"""

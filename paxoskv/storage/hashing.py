"""The keyed 64-bit BLAKE2b hash that protects journal rows and checkpoints (P5)."""

from __future__ import annotations

import hashlib

import nacl.hashlib

HASH_BYTES = 8
SODIUM_BYTES_MIN = 16 << 10
"""libsodium takes 10 µs longer to begin than hashlib, and is then 1.2 to 3 times as fast. The results are equal."""

Hasher = hashlib.blake2b | nacl.hashlib.blake2b


def hasher(key: bytes, size_bytes: int) -> Hasher:
    """Return the faster implementation for about `size_bytes` of input.

    Feed it only `bytes`. libsodium raises TypeError for a memoryview or a bytearray, so only large input would fail.
    """
    implementation = hashlib.blake2b if size_bytes < SODIUM_BYTES_MIN else nacl.hashlib.blake2b
    return implementation(digest_size=HASH_BYTES, key=key)

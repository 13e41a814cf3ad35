"""The libraries that compute checksums agree with the standard library, with which released versions wrote theirs."""

import hashlib
import zlib
from random import Random

import pytest

from paxoskv.kv.digest import crc32
from paxoskv.storage.hashing import SODIUM_BYTES_MIN, hasher

pytestmark = pytest.mark.core

SIZES = [0, 1, 63, 127, 128, 129, SODIUM_BYTES_MIN - 1, SODIUM_BYTES_MIN, SODIUM_BYTES_MIN + 1, 1_000_003]


@pytest.mark.parametrize("key_bytes", [8, 16, 32])
@pytest.mark.parametrize("size", SIZES)
def test_the_hash_is_that_of_hashlib_at_every_size(size: int, key_bytes: int) -> None:
    key, data = Random(1).randbytes(key_bytes), Random(size).randbytes(size)
    digest = hasher(key, size)
    digest.update(data[:44])
    digest.update(data[44:])
    assert digest.digest() == hashlib.blake2b(data, digest_size=8, key=key).digest()


@pytest.mark.parametrize("start", [0, 1, 0xFFFFFFFF])
@pytest.mark.parametrize("size", SIZES)
def test_the_crc_is_that_of_zlib_at_every_size(size: int, start: int) -> None:
    data = Random(size).randbytes(size)
    assert crc32(data, start) == zlib.crc32(data, start)

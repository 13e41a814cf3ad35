"""Header compression of HTTP/2 (RFC 7541): a complete decoder, and an encoder that only writes literals."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

Headers = Mapping[bytes, bytes]
"""Values by name. If a name is repeated, the last value counts."""

TABLE_BYTES_MAX = 4096
LIST_BYTES_MAX = 16 << 10
NAMES_MAX = 100
"""The limits for the decoded headers of one block."""
TOO_LARGE: Headers = {}
"""Stands for headers beyond these limits. Only their stream has to end (RFC 9113, 10.5.1)."""
BLOCK_BYTES_MAX = 256 << 10
_DECODED_BYTES_MAX = 1 << 20
"""Beyond these limits the connection ends, because decoding would hold up the event loop (P42)."""
_ENTRY_BYTES = 32
_TWO_SIZES_BYTES = 6
_CACHED_BLOCKS_MAX = 16

_STATIC_TABLE = (  # appendix A
    b":authority|:method=GET|:method=POST|:path=/|:path=/index.html|:scheme=http|:scheme=https|:status=200|:status=204|"
    b":status=206|:status=304|:status=400|:status=404|:status=500|accept-charset|accept-encoding=gzip, deflate|"
    b"accept-language|accept-ranges|accept|access-control-allow-origin|age|allow|authorization|cache-control|"
    b"content-disposition|content-encoding|content-language|content-length|content-location|content-range|content-type|"
    b"cookie|date|etag|expect|expires|from|host|if-match|if-modified-since|if-none-match|if-range|if-unmodified-since|"
    b"last-modified|link|location|max-forwards|proxy-authenticate|proxy-authorization|range|referer|refresh|retry-after|"
    b"server|set-cookie|strict-transport-security|transfer-encoding|user-agent|vary|via|www-authenticate"
)
_STATIC = [
    (name, value, len(name) + len(value) + _ENTRY_BYTES)
    for name, _, value in (entry.partition(b"=") for entry in _STATIC_TABLE.split(b"|"))
]

_SYMBOLS_BY_BITS = {  # appendix B. The code is canonical, so the lengths determine it.
    5: b"012aceiost",
    6: b" %-./3456789=A_bdfghlmnpru",
    7: b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: b"&*,;XZ",
    10: b'!"()?',
    11: b"'+|",
    12: b"#>",
    13: b"\0$@[]~",
    14: b"^}",
    15: b"<`{",
    19: bytes.fromhex("5cc3d0"),
    20: bytes.fromhex("808283a2b8c2e0e2"),
    21: bytes.fromhex("99a1a7acb0b1b3d1d8d9e3e5e6"),
    22: bytes.fromhex("8184858688929a9ca0a3a4a9aaadb2b5b9babbbdbec4c6e4e8e9"),
    23: bytes.fromhex("0187898a8b8c8d8f93959697989b9d9ea5a6a8aeafb4b6b7bcbfc5e7ef"),
    24: bytes.fromhex("098e9091949fabced7e1eced"),
    25: bytes.fromhex("c7cfeaeb"),
    26: bytes.fromhex("c0c1c8c9cacdd2d5dadbeef0f2f3ff"),
    27: bytes.fromhex("cbccd3d4d6dddedff1f4f5f6f7f8fafbfcfdfe"),
    28: bytes.fromhex("020304050607080b0c0e0f1011121314151718191a1b1c1d1e1f7fdcf9"),
    30: b"\n\r\x16",
}
_CODE_BITS_MAX = 30


class BadHeaders(ValueError):
    """A header block is malformed or too large. The table is then unusable, so the connection has to end."""


def encode(headers: Headers) -> bytes:
    """Return a header block. It is valid on every connection, because it sets the table size to 0 and adds no entry."""
    return b"\x20" + b"".join(b"\0" + _literal(name) + _literal(value) for name, value in headers.items())


def _literal(text: bytes) -> bytes:
    size, rest = [min(len(text), 127)], len(text) - 127
    while rest >= 128:
        size.append(rest & 127 | 128)
        rest >>= 7
    return bytes(size if rest < 0 else [*size, rest]) + text


class Decoder:
    """Decodes the header blocks of one connection, in order.

    A client sends the same few blocks again and again. They are cached until the table changes.
    """

    def __init__(self) -> None:
        self._table = _STATIC.copy()
        self._table_bytes = 0
        self._capacity = TABLE_BYTES_MAX
        self._cached: dict[bytes, Headers] = {}

    def decode(self, block: bytes) -> Headers:
        """Return the headers of a block, or TOO_LARGE. Raises: BadHeaders."""
        try:
            return self._cached.get(block) or self._decode(block)
        except IndexError:
            raise BadHeaders("a header block is cut off, or refers to an entry that the table lacks") from None

    def _decode(self, block: bytes) -> Headers:
        headers: dict[bytes, bytes] = {}
        table, end = self._table, len(block)
        at = list_bytes = 0
        changes_table = False
        while at < end:
            first = block[at]
            if 0x80 < first < 0xFF:
                name, value, size = table[first - 0x81]
                at += 1
            elif first >= 0x80:
                index, at = _integer(block, at, 0x7F)
                if not index:
                    raise BadHeaders("the header table has no entry 0")
                name, value, size = table[index - 1]
            elif first >> 5 == 1:
                capacity, at = _integer(block, at, 0x1F)
                if headers or at > _TWO_SIZES_BYTES or capacity > TABLE_BYTES_MAX:
                    raise BadHeaders(f"the table size comes first, at most twice, and is at most {TABLE_BYTES_MAX}")
                changes_table |= capacity != self._capacity
                self._capacity = capacity
                self._evict()
                continue
            else:
                index, at = _integer(block, at, 0x3F if first & 0x40 else 0x0F)
                name, at = (table[index - 1][0], at) if index else _string(block, at)
                value, at = _string(block, at)
                size = len(name) + len(value) + _ENTRY_BYTES
                if first & 0x40:
                    table.insert(len(_STATIC), (name, value, size))
                    self._table_bytes += size
                    self._evict()
                    changes_table = True
            headers[name] = value
            list_bytes += size
            if list_bytes > _DECODED_BYTES_MAX:
                raise BadHeaders(f"the headers have more than {_DECODED_BYTES_MAX} bytes")
        if list_bytes > LIST_BYTES_MAX or len(headers) > NAMES_MAX:
            self._cached.clear()
            return TOO_LARGE
        if changes_table or len(self._cached) >= _CACHED_BLOCKS_MAX:
            self._cached.clear()
        else:
            self._cached[block] = headers
        return headers

    def _evict(self) -> None:
        while self._table_bytes > self._capacity:
            self._table_bytes -= self._table.pop()[2]


def _integer(block: bytes, at: int, mask: int) -> tuple[int, int]:
    """Return the integer that begins in the bits `mask` of a byte, and the position after it."""
    number = block[at] & mask
    if number < mask:
        return number, at + 1
    for shift in (0, 7, 14, 21):
        at += 1
        number += (block[at] & 127) << shift
        if block[at] < 128:
            return number, at + 1
    raise BadHeaders("an integer in a header block has more than 28 bits")


def _string(block: bytes, at: int) -> tuple[bytes, int]:
    size, start = _integer(block, at, 0x7F)
    raw = block[start : start + size]
    if len(raw) < size:
        raise BadHeaders("a string in a header block is cut off")
    return _expand(raw) if block[at] & 0x80 else raw, start + size


# Huffman coding. A sequence of bits is an integer with a 1 in front, so that its length is known.


def _expand(raw: bytes) -> bytes:
    pending, parts = 1, []
    for byte in raw:
        pending, symbols = _step(pending << 8 | byte)
        parts.append(symbols)
    if pending > 0xFF or pending & pending + 1:
        raise BadHeaders("a Huffman string is padded with at most 7 bits, all of them 1")
    return b"".join(parts)


@cache  # at most 256 incomplete codes, each followed by one of 256 bytes
def _step(bits: int) -> tuple[int, bytes]:
    """Read the last 8 of `bits` after the incomplete code before them. Return what is left, and the symbols."""
    pending, symbols, codes = bits >> 8, [], _codes()
    for shift in range(7, -1, -1):
        pending = pending << 1 | bits >> shift & 1
        if pending in codes:
            symbols.append(codes[pending])
            pending = 1
        elif pending >> _CODE_BITS_MAX:
            raise BadHeaders("a Huffman string contains the end symbol")
    return pending, bytes(symbols)


@cache
def _codes() -> dict[int, int]:
    codes, code = {}, 1
    for bits in range(1, _CODE_BITS_MAX + 1):
        code <<= 1
        for symbol in _SYMBOLS_BY_BITS.get(bits, b""):
            codes[code] = symbol
            code += 1
    return codes

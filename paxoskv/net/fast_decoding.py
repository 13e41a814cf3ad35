"""Decoding and checking the commonest messages in one call.

Under load, most frames hold only plain gets, or only writes, or only their answers. Any other payload has none of these
shapes. It goes through `protocol.decode` and the checks of its kind, which also say what is wrong with it.
"""

from __future__ import annotations

from types import GenericAlias
from typing import Annotated, Any

from msgspec import Meta, Struct
from msgspec.msgpack import Decoder

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.internal.untrusted_input import Fields
from paxoskv.net import protocol
from paxoskv.net.field_validation import NUMBER_MAX

Messages = tuple[Fields, ...]

_Number = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
_Request = Annotated[int, Meta(ge=1, lt=NUMBER_MAX)]
"""The number of a request. 0 marks a notification, and clients keep the highest number for their login."""
_Zero = Annotated[int, Meta(ge=0, le=0)]
"""The status OK, and the reply code APPLIED."""
_Ballot = tuple[_Number, _Number]
_Record = tuple[bytes, _Number, _Number, _Number, _Number]
_Column = Annotated[list[bytes], Meta(max_length=1 << 16)]

_NUMBER_BYTES = 8
_ROW_BYTES = 4 * _NUMBER_BYTES


class SentColumns(Struct, forbid_unknown_fields=True, gc=False):
    """A page of a range, as `paxoskv.net.protocol` describes it."""

    keys: _Column
    values: _Column
    numbers: bytes


class Columns(SentColumns):
    """Such a page as a client receives it. Raises: ValueError if the fields do not match."""

    def __post_init__(self) -> None:
        count = len(self.keys)
        if len(self.values) != count or len(self.numbers) != count * _ROW_BYTES:
            raise ValueError(f"{count} keys have {len(self.values)} values and {len(self.numbers)} bytes of numbers")
        for place in range(3):  # only the lease, which comes last, may use the highest bit
            if not self.numbers[(place + 1) * _NUMBER_BYTES - 1 :: _ROW_BYTES].isascii():
                raise ValueError(f"a revision or version exceeds {NUMBER_MAX}")


class Shape:
    """The types of all fields of a message."""

    def __init__(self, *fields: Any) -> None:
        message = GenericAlias(tuple, fields)
        self._read_one = Decoder(message).decode
        self._read_bundle = Decoder(GenericAlias(tuple, (message, ...))).decode
        self._head = pack([0] * len(fields))[0]
        self._bundle_heads = {head + bytes([self._head]) for head in protocol.BUNDLE_HEADS.values()}

    def read(self, payload: bytes) -> Messages:
        """Return the messages in `payload` if all of them have this shape, and otherwise an empty tuple.

        In msgpack, the first bytes of an array give its length. So they show whether the payload may be one such
        message or a bundle of them, and most other payloads are ruled out without being decoded.
        """
        try:
            if payload[:2] in self._bundle_heads or payload[:4] in self._bundle_heads:
                messages: Messages = self._read_bundle(payload)
                return messages
            return (self._read_one(payload),) if payload[0] == self._head else ()
        except ValueError:
            return ()


def _exactly(number: int) -> Any:
    return Annotated[int, Meta(ge=number, le=number)]


def command_shape(tag: int) -> Shape:
    """Return the shape of `[tag, number, command]`."""
    return Shape(_exactly(tag), _Request, bytes)


def put_answer_shape(*tag: int) -> Shape:
    """Return the shape of the answer to a plain put. Between peers it begins with a tag."""
    return Shape(*map(_exactly, tag), _Request, _Zero, _Ballot, tuple[_Zero, _Number, _Number])


GETS = Shape(_exactly(protocol.GET), _Request, _Number, bytes)
WRITES = command_shape(protocol.WRITE)
GET_ANSWERS = Shape(_Request, _Zero, _Ballot, _Number, _Number, _Record | None)
PUT_ANSWERS = put_answer_shape()
PUT_WITH_ANSWERS = Shape(_Request, _Zero, _Ballot, tuple[_Zero, _Number, _Number, None])
_RANGE_ANSWER = (_Request, _Zero, _Ballot, _Number, _Number, Columns, _Number, bytes | None)
RANGE_ANSWERS = Shape(*_RANGE_ANSWER)
AGED_RANGE_ANSWERS = Shape(*_RANGE_ANSWER, _Number | None)
"""The answers to stale reads, and to all pages after the first."""

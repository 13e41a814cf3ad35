"""The wire format of the core's messages between peers: `[tag, field, ...]` in msgpack, with fields in class order.

A peer is trusted to run our code, but its bytes may be damaged. Every field is checked for type and range before a
message object is created (P43, H1). Tags and fields are append-only.
"""

from __future__ import annotations

from collections.abc import Callable
from types import GenericAlias
from typing import Annotated

from msgspec import Meta
from msgspec.msgpack import Decoder
from msgspec.structs import astuple

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.internal.untrusted_input import Fields
from paxoskv.net.field_validation import NUMBER_MAX
from paxoskv.net.protocol import ProtocolError
from paxoskv.paxos import ballot
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    CandidateProgress,
    CatchUp,
    DiskState,
    Eligibility,
    FetchVote,
    FetchVoteReply,
    Heartbeat,
    HeartbeatAck,
    Learn,
    Message,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    ReadIndex,
    ReadIndexReply,
    Rejected,
    TimeoutNow,
    ValueNeeded,
)

Number = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
"""A natural number of at most 63 bits (H14)."""
Slot = Annotated[int, Meta(ge=1, le=NUMBER_MAX)]
"""A slot that can hold a value. A field in which 0 means "before the first slot" is a Number."""


class Ballot(ballot.Ballot):
    """A ballot with range checks, for decoding."""

    __slots__ = ()
    round: Number
    node: Number


class Vote(ballot.Vote):
    """A vote with range checks, for decoding."""

    __slots__ = ()
    ballot: Ballot


Votes = tuple[tuple[Slot, Vote], ...]

_FORMS: dict[type[Message], tuple[int, tuple[object, ...]]] = {
    Heartbeat: (1, (Ballot, Number, Number, bool)),
    HeartbeatAck: (2, (Ballot, Number, Ballot)),
    PreVote: (3, (Number,)),
    PreVoteReply: (4, (Number,)),
    Prepare: (5, (Ballot, Slot, tuple[tuple[Slot, Ballot], ...])),
    Promise: (6, (Ballot, Number, Slot, Number, Number, Votes, tuple[Slot, ...], Number, Number)),
    Accept: (7, (Ballot, Slot, bytes, Number)),
    Accepted: (8, (Ballot, Slot)),
    Rejected: (9, (Ballot, Ballot)),
    CatchUp: (10, (Slot, Slot)),
    Learn: (11, (Number, Number, Votes)),
    ReadIndex: (12, (Number,)),
    ReadIndexReply: (13, (Number, Ballot, Number, Number)),
    CandidateProgress: (14, (Ballot,)),
    AcceptAgain: (15, (Ballot, Slot, Ballot, Number)),
    ValueNeeded: (16, (Ballot, Slot)),
    FetchVote: (17, (Slot,)),
    FetchVoteReply: (18, (Slot, Votes)),
    TimeoutNow: (19, (Ballot, Number, Number, Number)),
    Eligibility: (41, (DiskState, tuple[Number, ...])),
}
"""Class -> its tag and the types of its fields. The node has the tags from 20 to 39 and from 50 on. 40 is retired."""

TAGS = {cls: tag for cls, (tag, _) in _FORMS.items()}

ANNOUNCING: tuple[type[Message], ...] = (HeartbeatAck, Promise, Accepted)
"""Messages that end with the sequence number of their sender's journal, which the core does not see (P4)."""


def _reader_of(cls: type[Message]) -> Callable[[bytes], Fields]:
    assert len(cls.__struct_fields__) == len(_FORMS[cls][1]), f"{cls.__name__}: a field has no form"
    announced = (Number,) if cls in ANNOUNCING else ()
    return Decoder(GenericAlias(tuple, (int, *_FORMS[cls][1], *announced))).decode


_BY_TAG = {bytes((tag,)): (cls, _reader_of(cls), cls in ANNOUNCING) for cls, tag in TAGS.items()}


def encode(message: Message, *more: int) -> bytes:
    """Return `message` as the bytes of `[tag, field, ..., *more]`.

    more: the sequence number of this node's journal if the message's class is in ANNOUNCING, and otherwise nothing.
    """
    return pack((TAGS[type(message)], *astuple(message), *more))


def is_message(payload: bytes) -> bool:
    """Whether `payload` has a core message's tag. The tag is the second byte, after a one-byte array header."""
    return payload[1:2] in _BY_TAG


def decode(payload: bytes) -> tuple[Message, int]:
    """Return the message in `payload`, and the sequence number of its sender's journal.

    Only the classes in ANNOUNCING carry that number. For the others it is 0.
    Raises: ProtocolError if the tag is unknown or a field is invalid.
    """
    known = _BY_TAG.get(payload[1:2])  # The tag is the second byte, after msgpack's one-byte header of an array.
    if known is None:
        raise ProtocolError("it begins with an unknown message tag")
    cls, read, is_announcing = known
    try:
        _tag, *values = read(payload)
    except ValueError as error:
        raise ProtocolError(f"no {cls.__name__}: {error}") from None
    if is_announcing:
        return cls(*values[:-1]), values[-1]
    return cls(*values), 0

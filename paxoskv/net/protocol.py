"""The native client protocol: what the payload of a frame on the client port means.

Every payload is one msgpack array. A connection opens with a hello and its answer; nothing else is sent before.

    hello    client -> server   [MAGIC, PROTOCOL {, features}]
    welcome  server -> client   [MAGIC, PROTOCOL, cluster, node, leader, leader_endpoint {, endpoints {, features}}]
    refusal  server -> client   [MAGIC, 0, reason {, WANTS_TLS}], then the connection closes

endpoints: of the members, as far as the node knows, so that a client that knows one of them finds all.
features: names of extensions. The welcome repeats those of the hello that the node supports, and is shorter if there
are none. With BUNDLES, either side may put up to BUNDLE_MAX of the messages below into one payload:

    bundle   [message, ...]                         the first item is an array; bundles are not nested

A node validates all requests of a bundle and then carries them out in order. A LOGIN counts for later frames only.
With COLUMNS, the node may send the `[[key, record], ...]` of a range as a map, which is cheaper to make and to read:

    columns  {"keys": [key, ...], "values": [value, ...], "numbers": bytes}

numbers: created, modified, version and lease of each key in turn, 8 bytes each, little-endian.

Afterwards requests, each with a number the client chooses (from 1, not reused while open), in any depth. Fields in
braces may be left out from the right, they are 0 then:

    [WRITE,  number, command]                       command: an encoded `paxoskv.kv` command, opaque here
    [GET,    number, mode, key {, revision, least}]
    [RANGE,  number, mode, start, end, limit, options
             {, revision, least, modified_min, modified_max, created_min, created_max}]
    [STATUS, number]
    [LEASE,  number, mode, lease {, keys_after, keys_limit, least}]       keys_limit 0: tell no keys
    [LEASES, number, mode, after, limit {, least}]                        ids above `after`, ascending
    [WATCH,  number, start, end, from_revision, options]                  the watch is called `number` until it ends
    [CANCEL, number, watch]
    [SYNC,   number, mode {, least}]                                      a read of nothing
    [BACKUP, number, mode]                                                a copy of the whole state
    [PART,   number, backup, offset]                                      of that copy
    [TRANSFER, number, node]                                              let `node` lead
    [MEMBERS, number, mode]                                               who they are, LINEARIZABLE or STALE
    [CHANGE, number, wish, node, address, other, rehearse]                see below
    [LOGIN,  number, user, secret]                                        secret: a password, or a token for one
    [RIGHTS, number]                                                      users and roles, for administrators

An interval is start <= key < end; end b"" is the end of all keys, and that of the key k alone is k + b"\0".

mode: LINEARIZABLE; LEASE_READ, the same under a bound of the clocks; STALE, what this node has applied; AT_LEAST, as
STALE, but only once it has applied the revision `least`, for which it waits a moment ("read my writes" through any
node).
revision: 0 is the present one; else what is read is the state as it was then.
limit: 0 is as many as the node puts into one answer. options of RANGE: DESCENDING, KEYS_ONLY (values are b""),
COUNT_ONLY (no records) of `paxoskv.kv.operations`. modified, created: only records whose revision lies within these
bounds, both included; a bound `max` 0 is none.
from_revision: 0 is what comes after the answer's revision; else all from there on, past or future.
options of WATCH: PREVIOUS, tell the records before; NO_PUT, NO_DELETE, leave these events out.

Answers come in any order, the first item the request's number, the second OK or an error status:

    WRITE   [number, OK, ballot, reply]                                   reply: the tuple `paxoskv.kv` made
    GET     [number, OK, ballot, revision, slot, record {, age_ms}]       record: nil or [value, created, modified,
                                                                          version, lease]; revision: of the store now
    RANGE   [number, OK, ballot, revision, slot, [[key, record], ...], count, resume {, age_ms}]
    STATUS  [number, OK, {field: value}]
    LEASE   [number, OK, ballot, revision, slot, view, [key, ...], more {, age_ms}]     view: nil or [lease, ttl_ms,
                                                                          remaining_ms, key_count]; more: 0 or 1
    LEASES  [number, OK, ballot, revision, slot, [view, ...], more {, age_ms}]
    WATCH   [number, OK, ballot, revision, slot]                          events follow
    CANCEL  [number, OK, existed]                                         0 or 1; nothing of the watch comes after this
    SYNC    [number, OK, ballot, revision, slot {, age_ms}]               after every event up to `revision`
    BACKUP  [number, OK, backup, size_bytes]                              how to call it in PART
    PART    [number, OK, bytes]                                           none at the end
    TRANSFER  [number, OK, ballot]                                        that of the node, which leads
    MEMBERS, CHANGE  [number, OK, ballot, revision, slot, node, phase2, settled,
                                    [[node, part, address, endpoint, behind], ...]]       as they are, or are to be
    LOGIN   [number, OK, token]                                           from now on the connection is the user's
            [number, DENIED, message, 0, 1]                               1: no other node will say anything else
    RIGHTS  [number, OK, ballot, revision, slot, enforced, [[user, has_password, [role, ...]], ...],
                                                           [[role, [[start, end, access], ...]], ...]
                                                           {, takes_hard      1 if all members know such verifiers
                                                           {, [role, ...]}}]  those that may take backups
    any     [number, status, message, retry_after_ms {, more}]            status: one of the errors below

A change is made by the leader alone; others answer UNAVAILABLE. wish: one of `paxoskv.node.membership`. rehearse: 1 to
be told what would come of it. node: the one that was added or changed. phase2: votes that choose a value. settled: 0
while a change is under way. part: as `paxoskv.kv.members` has it. endpoint: of its clients, "" if it is not known.
behind: slots that it lacks, nil if it is not heard.

`ballot` is [round, node] of the leadership known to the answering node.
A range comes in pages, each read at one `revision`. count: how many keys the page found. resume: nil if it was the
last one, else the bound of the next page, `start` of an ascending range and `end` of a descending one; asked with
`revision` of the first page, all pages together are one state. A page may be empty and not the last.
age_ms: in modes STALE and AT_LEAST, how long ago the node knew all that was committed; nil: never so far.
A backup is a state of `paxoskv.kv.snapshot` as `paxoskv.storage.pieces` has it, and is asked for from its beginning to
its end. The node forgets it after its last byte, or when nobody has asked for a minute; other nodes never knew it.
remaining_ms: an estimate, log time less what has passed at this node since.
more: COMPACTED the oldest revision that can be read, and watches begin after it; FUTURE_REVISION the present one.

Watches that stand are told, those of a connection that watch the same all at once,

    [0, EVENTS, last, [[revision, [[key, record, previous], ...]], ...], [watch, ...]]      record nil: deleted

or each under its number, when it has ended,

    [watch, status, message, retry_after_ms {, more}]

revisions ascending, and the events of a revision by key, at most one for each. Of a key that has expired by itself
`previous` is always told, without its value unless the watch asked for that. Everything up to `last` has been told,
so the watch can be resumed from last + 1 at any node, without loss and without a copy (P29). A revision larger than a
frame comes in parts: as long as it is above `last`, more of it follows under the same revision, or if nothing more of
it is for this watch, a larger `last`.

Number 0 is news, not an answer:

    [0, LEADER, leader, leader_endpoint {, endpoints}]       leader 0: none is known just now
    [0, GOODBYE, reason]                           the server closes; open requests: outcome unknown; watches end
    [0, PROGRESS, revision, age_ms]                every watch of this connection has been told all up to `revision`
"""

from __future__ import annotations

from typing import Any

from paxoskv.packing import pack
from paxoskv.untrusted import unpack

MAGIC = "paxoskv"
PROTOCOL = 1
BUNDLES = "bundles"
"""The feature by which a client or a peer announces that it reads bundles."""
COLUMNS = "columns"
"""The feature by which a client announces that it reads pages of ranges as columns."""
CLIENT_FEATURES = (BUNDLES, COLUMNS)
WANTS_TLS = 1
"""Why a refusal came in plain text: everything else is said under TLS there."""

WRITE = 1
GET = 2
RANGE = 3
STATUS = 4
LEASE = 5
LEASES = 6
WATCH = 7
CANCEL = 8
SYNC = 9
BACKUP = 10
PART = 11
TRANSFER = 12
MEMBERS = 13
CHANGE = 14
LOGIN = 20
RIGHTS = 21
KINDS = {
    WRITE: "write",
    GET: "get",
    RANGE: "range",
    STATUS: "status",
    LEASE: "lease",
    LEASES: "leases",
    WATCH: "watch",
    CANCEL: "cancel",
    SYNC: "sync",
    BACKUP: "backup",
    PART: "part",
    TRANSFER: "transfer",
    MEMBERS: "members",
    CHANGE: "change members",
    LOGIN: "login",
    RIGHTS: "rights",
}

LINEARIZABLE = 0
LEASE_READ = 1
"""Linearizable as long as the clocks of the nodes keep to their bound; refused where none is agreed on (P24)."""
STALE = 2
AT_LEAST = 3

PREVIOUS = 1
NO_PUT = 2
NO_DELETE = 4

ORDER_SHIFT = 16
"""The options of a RANGE have its order (BY_KEY...) above so many bits. See `Page` in `paxoskv.kv.queries`."""

OK = 0
BAD_REQUEST = 1
"""The client is wrong: nothing was done, and nothing will be however often it tries."""
TOO_LARGE = 2
"""A limit is exceeded; otherwise as BAD_REQUEST."""
UNAVAILABLE = 3
"""Surely not applied: no leader is known or reachable from here just now. Try again, or elsewhere."""
OUTCOME_UNKNOWN = 4
"""It may have been applied or may still be: try again with the same session and sequence number only."""
OVERLOADED = 5
"""Surely not applied: too much is in flight. Try again after `retry_after_ms`."""
SHUTTING_DOWN = 6
"""Surely not applied: this node is going down. Try elsewhere."""

DISK_FULL = 7
"""Surely not applied: no leader is known here, and this node's disk is full. Make room, or try elsewhere (P9)."""

COMPACTED = 8
"""The revision asked for is not in the history any more, or a watch was too slow for it: begin anew."""
FUTURE_REVISION = 9
"""The revision asked for does not exist yet, as far as this node knows: it may be behind."""
TOO_MANY_WATCHES = 10
"""No room for another watch, on this connection or on this node: nothing was begun."""
NOT_TRANSFERRED = 11
"""The node does not take over, and another one leads on."""

NOT_CHANGED = 12
"""The members stay as they are: the cluster would stand still with others, just now."""

DENIED = 20
"""Whoever asks has not logged in, or may not do that. Nothing was done."""

STATUSES = {
    OK: "ok",
    BAD_REQUEST: "bad_request",
    TOO_LARGE: "too_large",
    UNAVAILABLE: "unavailable",
    OUTCOME_UNKNOWN: "outcome_unknown",
    OVERLOADED: "overloaded",
    SHUTTING_DOWN: "shutting_down",
    DISK_FULL: "disk_full",
    COMPACTED: "compacted",
    FUTURE_REVISION: "future_revision",
    TOO_MANY_WATCHES: "too_many_watches",
    DENIED: "denied",
}
"""What these are called in metrics and in the audit log."""

EVENTS = 50

LEADER = 100
GOODBYE = 101
PROGRESS = 102

_ARRAY_ITEMS_MAX = 1 << 16
_FIXARRAY = 0x90
"""The head of a msgpack array of fewer than 16 items is this byte plus their number."""

REQUEST_ITEMS_MAX = 16
"""Items of any array in what a client sends: a request has at most 13, what is longer inside it is opaque bytes."""
BUNDLE_MAX = REQUEST_ITEMS_MAX
"""Messages in one bundle. A longer one would save little more, and would need a looser limit on arrays."""
BUNDLE_HEADS = {count: pack((0,) * count)[:-count] for count in range(1, BUNDLE_MAX + 1)}
_BUNDLE_STARTS = {head + bytes([_FIXARRAY | fields]) for head in BUNDLE_HEADS.values() for fields in range(16)}


class ProtocolError(ValueError):
    """A payload that is not msgpack, or not an array, or not of the protocol."""


def encode(*items: Any) -> bytes:
    """Return the payload of one array."""
    return pack(items)


def encode_part(*items: Any) -> bytes:
    """Return the part, of fewer than 15 items, that payloads share which differ around it; see `complete`."""
    return encode(*items)[1:]


def complete(first: int, part: bytes, items_in_part: int, *more: Any) -> bytes:
    """Return the payload `[first, *items, *more]`, the items encoded already, once for many payloads."""
    head = bytes((_FIXARRAY | 1 + items_in_part + len(more),))
    return b"".join((head, pack(first), part, *map(pack, more)))


def bundle(messages: list[bytes]) -> bytes:
    """Return one payload for 1 to BUNDLE_MAX encoded messages."""
    return messages[0] if len(messages) == 1 else BUNDLE_HEADS[len(messages)] + b"".join(messages)


def is_bundle(payload: bytes) -> bool:
    """Whether a payload begins like a bundle of up to BUNDLE_MAX messages. No message has more than 15 fields."""
    return payload[:2] in _BUNDLE_STARTS or payload[:4] in _BUNDLE_STARTS


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the interval of all keys that begin with `prefix`; b"" if that is the end of all keys."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes((stem[-1] + 1,)) if stem else b""


def decode(payload: bytes, items_max: int = _ARRAY_ITEMS_MAX) -> tuple[Any, ...]:
    """Return the array in `payload` as a tuple; nothing inside is validated yet but how long and deep it is.

    items_max: of every array and map in it. Raises: ProtocolError.
    """
    try:
        return unpack(payload, items_max)
    except ValueError as error:
        raise ProtocolError(f"not a msgpack array of at most {items_max} items: {error}") from None

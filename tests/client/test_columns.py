"""A page of a range gives the same entries whether it travels as rows or as columns."""

import struct

import pytest

from paxoskv import Entry, connect
from paxoskv.client.transport import reply_validation
from paxoskv.net import fast_decoding, protocol
from paxoskv.net.field_validation import NUMBER_MAX
from paxoskv.net.protocol import ProtocolError
from tests.client.fake import BALLOT, raw
from tests.cluster.wire import plain_client, wire
from tests.node.client_port.ports import fill, port as port
from tests.security import security as security

pytestmark = pytest.mark.core

ENTRIES = (Entry(b"s/a", b"", 1, NUMBER_MAX, 3, 0), Entry(b"s/b", b"value", 4, 5, 6, 2**64 - 1))
KEYS, VALUES = [entry.key for entry in ENTRIES], [entry.value for entry in ENTRIES]
PAGE = {"keys": KEYS, "values": VALUES, "numbers": struct.pack("<8Q", *ENTRIES[0][2:], *ENTRIES[1][2:])}


def answer_with(page, *age_ms):
    return (protocol.OK, BALLOT, 9, 10, page, 2, None, *age_ms)


@pytest.mark.parametrize("arguments", [{}, {"keys_only": True}, {"descending": True}, {"consistency": "stale"}])
@pytest.mark.real_time
async def test_a_client_gets_the_same_entries_from_columns_and_from_rows(port, monkeypatch, arguments):
    await fill(port, 5, 10)
    port.leader = (1, f"127.0.0.1:{port.number}", ())
    found = []
    for features in (protocol.CLIENT_FEATURES, ()):
        monkeypatch.setattr(protocol, "CLIENT_FEATURES", features)
        async with connect(port.leader[1], timeout_s=60) as kv:
            found.append([entry async for entry in kv.scoped("k00").scan("", page_size=2, **arguments)])
            assert (await kv.count("k")).keys == 5
            assert (await kv.range("none")).entries == ()
    assert len(found[0]) == 5
    assert repr(found[0]) == repr(found[1])


@pytest.mark.real_time
async def test_a_node_sends_columns_only_to_a_client_that_announced_them(port):
    await fill(port, 1, 2)
    everything = (protocol.LINEARIZABLE, b"", b"", 0, 0)
    async with plain_client(port.number) as old, wire(port.number) as new:
        assert (await old.request(protocol.RANGE, *everything))[4] == ((b"k0001", (b"vv", 1, 1, 1, 0)),)
        new.send(protocol.MAGIC, protocol.PROTOCOL, [protocol.COLUMNS])
        assert (await new.receive())[-1] == (protocol.COLUMNS,)
        new.send(protocol.RANGE, 1, *everything)
        numbers = struct.pack("<4Q", 1, 1, 1, 0)
        assert (await new.receive())[5] == {"keys": (b"k0001",), "values": (b"vv",), "numbers": numbers}


@pytest.mark.parametrize(("appended", "age_s"), [((), None), ((1500,), 1.5), ((None, "of a newer version"), None)])
async def test_columns_are_read_whatever_follows_them(node, appended, age_s):
    node.plan["range"].append(raw(*answer_with(PAGE, *appended)))
    async with connect(node.endpoint) as kv:
        page = await kv.range("")
    assert (page.entries, page.age_s, node.accepted) == (ENTRIES, age_s, 1)


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        ({"keys": KEYS[:1]}, "1 keys have 2 values"),
        ({"values": VALUES[:1]}, "2 keys have 1 values"),
        ({"numbers": PAGE["numbers"][:-1]}, "63 bytes of numbers"),
        ({"numbers": PAGE["numbers"] + bytes(32)}, "96 bytes of numbers"),
        *[({"numbers": bytes(at) + b"\x80" + bytes(63 - at)}, "exceeds") for at in (7, 15, 23, 39, 47, 55)],
        ({"keys": ["text", b"b"]}, r"got `str` - at `\$\[5\].keys\[0\]`"),
        ({"values": [b"a", None]}, "got `null`"),
        ({"more": 1}, "unknown field `more`"),
        ({"\x1b[2J\n": 1}, r"unknown field `\\x1b\[2J\\x0a`"),
        ({"n" * 100_000: 1}, r"unknown field `n{1,1000}\.\.\. \(\d+ characters\)$"),
    ],
)
def test_malformed_columns_are_refused_with_the_reason(change, complaint):
    payload = protocol.encode(1, *answer_with(PAGE | change))
    assert fast_decoding.RANGE_ANSWERS.read(payload) == ()
    with pytest.raises(ProtocolError, match=complaint):
        reply_validation.range_answer(protocol.decode(payload))


def test_columns_with_any_byte_changed_are_refused_or_read_alike_by_both_decoders():
    sound, accepted = protocol.encode(1, *answer_with(PAGE)), 0
    for payload in (sound[:at] + bytes([byte]) + sound[at + 1 :] for at in range(len(sound)) for byte in range(256)):
        for read in fast_decoding.RANGE_ANSWERS.read(payload):
            page = reply_validation.range_answer(read)
            assert page == reply_validation.range_answer(protocol.decode(payload))
            assert all(max(entry[2:5]) <= NUMBER_MAX for entry in reply_validation.entries(page[3], b""))
            accepted += 1
    assert accepted > len(sound)

"""A shape accepts nothing that the general decoder and its checks would refuse, or would read differently."""

import pytest

from paxoskv.client.transport import reply_validation
from paxoskv.net import fast_decoding, protocol
from paxoskv.net.field_validation import blob, number

CASES = [
    (fast_decoding.WRITES, (protocol.WRITE, 300, b"command"), lambda request: (blob(request[2]),)),
    (fast_decoding.GETS, (protocol.GET, 300, 0, b"key"), lambda request: (number(request[2]), blob(request[3]))),
    (
        fast_decoding.GET_ANSWERS,
        (300, 0, (1, 2), 2**62, 4, (b"v", 5, 6, 7, 0)),
        lambda answer: reply_validation.get_answer(answer)[:4],
    ),
    (fast_decoding.PUT_ANSWERS, (300, 0, (1, 2), (0, 2**62, 4)), reply_validation.write_answer),
    (fast_decoding.PUT_WITH_ANSWERS, (300, 0, (1, 2), (0, 2**62, 4, None)), reply_validation.put_with_answer),
]


@pytest.mark.parametrize(("shape", "message", "check"), CASES)
def test_a_shape_reads_single_messages_and_bundles_up_to_their_limit(shape, message, check):
    for count in range(1, protocol.BUNDLE_MAX + 1):
        assert shape.read(protocol.bundle([protocol.encode(*message)] * count)) == (message,) * count
    assert shape.read(protocol.encode(*[message] * (protocol.BUNDLE_MAX + 1))) == ()


@pytest.mark.parametrize(("shape", "message", "check"), CASES)
def test_a_payload_with_any_byte_changed_is_read_as_the_general_decoder_reads_it_or_not_at_all(shape, message, check):
    sound = protocol.encode(message, message)
    for payload in (sound[:at] + bytes([byte]) + sound[at + 1 :] for at in range(len(sound)) for byte in range(256)):
        if read := shape.read(payload):
            assert repr(read) == repr(protocol.decode(payload, protocol.REQUEST_ITEMS_MAX))
            assert [check(one) for one in read] == [one[2:] for one in read]

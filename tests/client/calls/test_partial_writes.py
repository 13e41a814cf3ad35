"""The error of `put_all` keeps its class, and says what the call has written."""

import pytest

from paxoskv import BadRequest, OutcomeUnknown, QuotaExceeded, TooLarge, aio
from paxoskv.client.calls.bulk_writes import KEYS_MAX
from paxoskv.net import protocol
from tests.client.fake import hold, serve

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("each_client")]

PAIRS = [(f"key {number}", "value") for number in range(3 * KEYS_MAX)]


def over_quota(connection, request):
    connection.send(request[1], protocol.NOT_CHANGED, "the store is full", 0, protocol.OVER_QUOTA)


@pytest.mark.parametrize(
    ("answers", "kind", "is_in_doubt"),
    [
        ([serve, over_quota, serve], QuotaExceeded, False),
        ([over_quota, hold, serve], QuotaExceeded, True),
        ([serve, hold, serve], OutcomeUnknown, True),
    ],
)
async def test_the_error_gives_the_number_of_written_keys(node, answers, kind, is_in_doubt):
    node.plan["txn"] += answers
    node.always["txn"] = hold
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(kind) as failed:
            await kv.put_all(PAIRS)
    stored = node.store.machine.keys
    assert stored == answers.count(serve) * KEYS_MAX
    assert str(failed.value).startswith(
        f"put_all is incomplete: {stored} keys were written, which need not be the first"
    )
    assert ("More may be written" in str(failed.value)) == is_in_doubt


@pytest.mark.parametrize(("last", "kind"), [(("", "value"), BadRequest), (("key", bytes(1_600_000)), TooLarge)])
async def test_a_bad_pair_counts_the_keys_of_all_earlier_parts(node, monkeypatch, last, kind):
    monkeypatch.setattr("paxoskv.sync.store._PART_KEYS", KEYS_MAX)
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(kind) as failed:
            await kv.put_all([*PAIRS, last])
    assert f"incomplete: {node.store.machine.keys} keys were written" in str(failed.value)
    assert node.store.machine.keys >= 2 * KEYS_MAX


async def test_an_error_of_another_family_keeps_its_text_and_gets_a_note(node):
    async with aio.connect(node.endpoint) as kv:
        with pytest.raises(TypeError) as failed:
            await kv.put_all([*PAIRS, ("key", 5)])
    assert str(failed.value) == "the value must be str or bytes, not int"
    assert failed.value.__notes__[0].startswith(f"put_all is incomplete: {node.store.machine.keys} keys were written")

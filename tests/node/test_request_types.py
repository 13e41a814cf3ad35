"""A denial names what is missing in the words of the request, and a read waits for room for its answer."""

from types import SimpleNamespace

import pytest

from paxoskv.kv.permissions import READ, WRITE
from paxoskv.net import protocol
from paxoskv.node.request_types import Callback, Refusal, Waiter

pytestmark = pytest.mark.core


@pytest.mark.parametrize(
    ("lack", "text"),
    [
        ((None, (READ, b"k", b"k\0")), "this connection is not logged in"),
        (("ana", (READ, b"k", b"k\0")), "may read the key 'k':"),
        (("ana", (WRITE, b"a/", b"a0")), "may write all keys with the prefix 'a/':"),
        (("ana", (READ, b"", b"")), "may read all keys:"),
        (("ana", (READ, b"a", b"c")), "may read all keys from 'a' up to 'c':"),
        (("ana", (READ, b"a\n", b"")), "may read all keys from 'a\\n' on:"),
        (("ana", None, 7), "may not use the lease 7:"),
        (("ana",), "it needs the role admin"),
    ],
)
def test_a_denial_says_what_the_user_lacks_and_is_not_retried(lack, text):
    refusal = Refusal.denied(*lack)
    assert (refusal.status, refusal.retry_after_ms, text in refusal.message) == (protocol.DENIED, 0, True)


def test_a_read_with_a_callback_is_served_when_its_client_has_room_again():
    held, served = [], []
    waiter = Waiter(Callback(print, SimpleNamespace(is_writable=False, hold=held.append)))
    waiter.serve(served.append)
    assert served == []
    (work,) = held
    work()
    assert served == [waiter]

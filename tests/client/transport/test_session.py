"""The arithmetic of the numbers of writes, and of `acked`."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from paxoskv.client.transport import session_numbers
from paxoskv.client.transport.session_numbers import Session
from paxoskv.kv.commands import NUMBER_MAX

pytestmark = pytest.mark.core


def begin(session: Session) -> int:
    seq, _ = session.draft(lambda *_: b"", ())
    session.begin(seq)
    return seq


def test_the_longest_steps_leave_a_number_for_closing_the_session(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_numbers, "urandom", lambda size: b"\xff" * size)
    session = Session(1)
    session.begin(session_numbers.EXHAUSTED_ABOVE)
    assert not session.is_exhausted
    begin(session)
    assert session.is_exhausted
    assert begin(session) <= NUMBER_MAX


def test_acked_waits_for_the_oldest_open_write() -> None:
    session = Session(9)
    first, second, third, fourth = (begin(session) for _ in range(4))
    seen = []
    for seq in (second, fourth, first, third):
        session.finish(seq)
        seen.append(session.acked)
    assert seen == [0, 0, second, fourth]


@given(st.data())
def test_acked_is_the_end_of_the_finished_prefix(data: st.DataObject) -> None:
    """Model: a set of finished numbers, in any mix of beginning and finishing in any order."""
    session, open_, finished = Session(1), set[int](), set[int]()
    for begins in data.draw(st.lists(st.booleans(), max_size=60)):
        if begins or not open_:
            open_.add(begin(session))
        else:
            seq = data.draw(st.sampled_from(sorted(open_)))
            open_.remove(seq)
            finished.add(seq)
            session.finish(seq)
        assert session.acked == max((seq for seq in finished if all(seq < other for other in open_)), default=0)
        assert session.is_idle == (not open_)

"""A blocking watch fetches the changes that have arrived together, and still yields each once."""

from itertools import islice

import pytest

from paxoskv.sync.loop_thread import LoopThread


@pytest.fixture
def first(kv):
    """The first of 300 revisions. Each has two changes."""
    return min(kv.put_many({"a": str(number), "b": str(number)}).revision for number in range(300))


def test_a_backlog_takes_few_switches_of_threads(kv, first, monkeypatch):
    calls, call = [], LoopThread.call
    with kv.watch("", revision=first) as watch:
        monkeypatch.setattr(LoopThread, "call", lambda *arguments: calls.append(1) or call(*arguments))
        events = [*islice(watch, 300), *(watch.next() for _ in range(300))]
    assert [(event.revision - first, event.key) for event in events] == [
        (number, key) for number in range(300) for key in (b"a", b"b")
    ]
    assert len(calls) < 100


def test_the_revision_counts_only_what_was_read_whatever_is_at_hand(kv, first):
    with kv.watch("", revision=first) as watch:
        assert [(watch.next().key, watch.revision - first) for _ in range(3)] == [(b"a", -1), (b"b", 0), (b"a", 0)]
        batches = [(batch.revision - first, len(batch.events)) for batch in islice(watch.batches(), 2)]
        assert (batches, watch.revision - first) == ([(1, 1), (2, 2)], 2)
        watch.close()
        with pytest.raises(RuntimeError, match="closed"):
            watch.next()

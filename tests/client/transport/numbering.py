"""Control over the numbers that a client gives its writes."""

from tests.client.threaded import Threaded


def writer_of(kv):
    """Return the writer of either client."""
    return (kv._kv._aio if isinstance(kv, Threaded) else kv)._state.writer


def draw_steps(monkeypatch, *steps):
    """Make these the next steps between the numbers of writes, in any client. Each later step is 1."""
    left = list(steps)
    monkeypatch.setattr(
        "paxoskv.client.transport.session_numbers.urandom", lambda size: (left.pop(0) - 1 if left else 0).to_bytes(size)
    )

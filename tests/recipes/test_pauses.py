"""How long a candidate pauses after a failure."""

from paxoskv.errors import Unavailable
from paxoskv.recipes import election_retry
from tests.support import Clock


def test_the_pause_of_a_leader_grows_only_while_its_work_fails_soon(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(election_retry, "LONGEST_S", 3.0)
    candidate, pauses_s = election_retry.Terms("election", lambda: False, clock), []
    for lasted_s, error in [(0, KeyError)] * 4 + [(0, Unavailable("lost")), (4, KeyError), (0, TimeoutError)]:
        with candidate.term(), candidate.work(None):
            clock.now_s += lasted_s
            raise error
        pauses_s.append(candidate.pause_s)
    with candidate.term():
        raise TimeoutError  # of the campaign
    assert (pauses_s, candidate.pause_s) == ([1, 2, 3, 3, election_retry.RETRY_S, 1, 2], election_retry.RETRY_S)

"""A thread that fails in a barrier's block breaks the round for the others."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from paxoskv import sync
from paxoskv.errors import BrokenBarrier

PATIENCE_S = 60.0


@pytest.mark.parametrize("failure", [KeyError, SystemExit])
@pytest.mark.parametrize(("options", "expected"), [({}, BrokenBarrier), ({"all_must_finish": False}, type(None))])
def test_a_failed_party_breaks_the_round_unless_not_all_must_finish(kv, failure, options, expected):
    def party(fails):
        with sync.Barrier(kv, "name", 2, ttl_s=600, timeout_s=PATIENCE_S, **options):
            if fails:
                raise failure

    with ThreadPoolExecutor(2) as threads:
        ends = [threads.submit(party, fails) for fails in (False, True)]
    assert [type(end.exception()) for end in ends] == [expected, failure]

"""`doctor` reports nodes that disagree on the revoked keys."""

import pytest

from paxoskv.diagnosis.revocations import problems
from paxoskv.diagnosis.survey import Survey, silent
from tests.diagnosis.rows import answering

ONE, OTHER = {"count": 1, "digest": "a"}, {"count": 1, "digest": "b"}


@pytest.mark.parametrize(
    ("lists", "whats"),
    [
        ([None, None], []),
        ([ONE, ONE], []),
        ([ONE, None, {"count": []}], ["There is no list of revoked keys on nodes 2, 3"]),
        ([ONE, OTHER, ONE], ["The lists of revoked keys differ: a list of 1 on nodes 1, 3; a list of 1 on node 2"]),
        ([ONE, ONE | {"problem": "gone"}], ["Node 2 would not start again with its list of revoked keys"]),
    ],
)
def test_the_lists_of_the_nodes_that_answer_are_compared(lists, whats):
    rows = [answering(node, revoked_keys=one) for node, one in enumerate(lists, 1)]
    assert [one.what for one in problems(Survey((*rows, silent("h:1", "down") | {"node": 9})))] == whats

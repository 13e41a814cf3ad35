"""The judge is judged: histories that are wrong in every way we know are rejected, and for the right reason.

Each picture is one error of real systems, drawn as small as it shows, with bystanders that have nothing to do with it.
"""

from __future__ import annotations

import pytest

from paxoskv.verification.checker import judge
from tests.verification.checker.bad_histories import BAD, Bad
from tests.verification.checker.brute import brute_force
from tests.verification.checker.pictures import drawn, words_of


@pytest.mark.parametrize("bad", BAD.values(), ids=BAD)
def test_a_bad_history_is_rejected_for_the_right_reason(bad: Bad) -> None:
    operations = drawn(bad.picture)
    assert not brute_force(operations)
    verdict = judge(operations)
    assert verdict.linearizable is False
    assert verdict.acceptable is False
    found = verdict.counterexample
    assert found is not None
    assert (found.kind, tuple(map(words_of, found.operations))) == (bad.kind, bad.core)
    assert found.is_minimal


@pytest.mark.parametrize("bad", BAD.values(), ids=BAD)
def test_a_contradiction_is_found_among_other_keys_and_later_operations(bad: Bad) -> None:
    """The contradiction stays the same when the history goes on and other keys do fine."""
    rows = bad.picture.splitlines()
    later = " " * (max(map(len, rows)) + 2)
    picture = "\n".join([*rows, f"{later}[other: put 1]  [other: get 1]  [k: put z]", f"{later}{' ' * 44}[get z]"])
    verdict = judge(drawn(picture))
    found = verdict.counterexample
    assert found is not None
    assert (found.kind, tuple(map(words_of, found.operations))) == (bad.kind, bad.core)
    assert [(key.key, key.linearizable) for key in verdict.keys] == [(b"k", False), (b"other", True)]


GOOD = {
    "an empty history": "",
    "a read beside a write may see either": """
        [put 1      ]
          [get -]
             [get 1]
        """,
    "concurrent writes, seen in one order": """
        [put 1                   ]
          [put 2                 ]
             [get 1]   [get 2]
                               [get 2]  [get 2]
        """,
    "a write of unknown outcome took effect late": """
        [put 1 ?
                  [put 2]          [get 2]
                           [get 2]         [get 1]
        """,
    "a write of unknown outcome never took effect": """
        [put 1 ?  [get -]
                            [get -]
        """,
    "a write that never completed was seen": """
        [put 1                           >
           [get -]   [get 1]   [get 1]
        """,
    "a write that failed was never seen": """
        [put 1]  [put 2!
                         [get 1]
        """,
    "a cas failed because of a write of unknown outcome": """
        [put 1]  [put 2 ?
                     [cas 1 3!    [get 2]
        """,
    "a read of unknown outcome says nothing": """
        [put 1]
                 [get 7 ?
        """,
    "a cas between two writes": """
        [put 1]   [put 2]
             [cas 1 5]
                          [get 2]
        """,
    "appends of unknown outcome": """
        [append a ?
                       [append b]
                                   [get ba]
        """,
    "an append creates the key": """
        [append a]  [get a]  [delete]  [append b]  [get b]
        """,
    "a cas on an absent key": """
        [cas - 1]  [cas - 2!  [delete]  [cas - 3]  [get 3]
        """,
    "an empty value is not an absent key": """
        [put ""]  [get ""]  [cas - 1!  [cas "" 2]  [get 2]
        """,
}


@pytest.mark.parametrize("picture", GOOD.values(), ids=GOOD)
def test_a_linearizable_history_is_accepted(picture: str) -> None:
    operations = drawn(picture)
    assert brute_force(operations)
    verdict = judge(operations)
    assert verdict.linearizable is True
    assert verdict.acceptable is True
    assert verdict.counterexample is None

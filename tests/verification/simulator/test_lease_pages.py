"""The judge accepts the keys of a lease from several states only if they did not fit into one page."""

import pytest

from paxoskv.node.client_port import reads
from paxoskv.verification.simulator.checks.client_replies import are_pages_of


@pytest.mark.parametrize("limit", ["PAGE_KEYS_MAX", "PAGE_BYTES_MAX"])
@pytest.mark.parametrize(
    ("keys", "states", "page_keys", "is_right"),
    [
        ("ab", ["ab", ""], 1000, True),
        ("", ["ab", ""], 1000, True),
        ("a", ["ab", ""], 1, True),
        ("ac", ["ab", "c"], 1, True),
        ("a", ["ab", ""], 2, False),
        ("a", ["", "ab"], 1, False),
        ("ac", ["a", "c"], 1, False),
        ("b", ["ab"], 1, False),
        ("", [], 1, False),
    ],
)
def test_each_page_has_to_match_one_state(keys, states, page_keys, is_right, limit, monkeypatch):
    def encoded(letters):
        return [letter.encode() for letter in letters]

    monkeypatch.setattr(reads, limit, page_keys)
    assert are_pages_of(encoded(keys), [encoded(state) for state in states]) == is_right

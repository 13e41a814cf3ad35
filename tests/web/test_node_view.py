"""The cluster in words."""

from __future__ import annotations

import pytest

from paxoskv.client.admin.survey import Survey
from paxoskv.web.node_view import _duration, overview
from tests.client.admin.rows import answering


@pytest.mark.parametrize(
    ("seconds", "told"),
    [
        (0.4, "0 seconds"),
        (1.2, "1 second"),
        (59.4, "59 seconds"),
        (59.6, "1 minute"),
        (150, "2 minutes"),
        (3600, "1 hour"),
        (200_000, "2 days"),
    ],
)
def test_a_duration_is_told_as_people_say_it(seconds: float, told: str) -> None:
    assert _duration(seconds) == told


def test_the_overview_shows_the_use_of_the_quota() -> None:
    quota = {"quota_bytes": 2_000_000, "quota_used_bytes": 1_700_000, "keys": 3, "revision": 3, "leader_for_s": 1.0}
    shown = overview(Survey((answering(1, **quota),)), 1)
    assert "85 % of the quota is used" in shown["summary"]
    assert any("nearly full" in problem["what"] for problem in shown["problems"])

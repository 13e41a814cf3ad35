"""The cluster in words."""

from __future__ import annotations

import pytest

from paxoskv.web.node_view import _duration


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

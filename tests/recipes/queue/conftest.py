"""Fixtures of the tests of queues."""

import pytest

from paxoskv.net import protocol


@pytest.fixture(params=["operations", "fallback"])
def either_way(request, node):
    """Run a test once more as it would run before an upgrade is finished. Name this before any client."""
    if request.param == "fallback":
        node.features = tuple(feature for feature in node.features if feature != protocol.QUEUE_OPERATIONS)

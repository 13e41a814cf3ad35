"""Fixtures of the tests with real processes. All of them carry the mark `cluster`."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from tests.cli.conftest import call as call
from tests.cluster.clusters import Cluster
from tests.cluster.target_cluster import Prey, prey_in
from tests.security import security as security, security_of
from tests.support import PortLease

HERE = Path(__file__).parent


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark every test of this directory."""
    for item in items:
        if item.path.is_relative_to(HERE):
            item.add_marker(pytest.mark.cluster)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def prey(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Prey]:
    """A cluster that the tests of a module attack one after the other."""
    async with prey_in(tmp_path_factory.mktemp("prey"), security_of(request)) as prey:
        yield prey


@pytest.fixture
async def unharmed(prey: Prey) -> AsyncIterator[None]:
    """Check after the test that the attacked cluster is intact."""
    before = prey.look()
    yield
    await prey.check(before)


@pytest.fixture
async def cluster(tmp_path: Path, ports: PortLease) -> AsyncIterator[Cluster]:
    """Three running nodes with a leader."""
    async with Cluster(tmp_path, ports) as cluster:
        yield cluster
        print(*(node.tail() for node in cluster), sep="\n")  # noqa: T201 - pytest shows it if the test has failed

"""The manual's query of the journal."""

import sqlite3
from contextlib import closing

import pytest

from tests.manual import blocks
from tests.storage.journals import slots_in, vote, written

pytestmark = pytest.mark.core


async def test_the_query_of_the_manual_shows_the_latest_votes_and_does_no_harm(tmp_path):
    await written(tmp_path, *map(vote, range(1, 8)))
    [query] = [block.text for block in blocks("docs/repairs.md") if block.language == "sql"]
    with closing(sqlite3.connect(f"{(tmp_path / 'journal.db').as_uri()}?mode=ro", uri=True)) as connection:
        assert connection.execute(query).fetchall() == [(slot, 1, 1, slot - 1, 5) for slot in (7, 6, 5, 4, 3)]
    assert await slots_in(tmp_path) == set(range(1, 8))

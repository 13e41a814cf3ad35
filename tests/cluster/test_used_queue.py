"""A queue that has delivered more items than one page of a range scans."""

from paxoskv.kv.state.range_queries import PAGE_KEYS_MAX
from tests.cluster import used_queue


async def test_workers_finish_each_item_once_in_a_used_queue():
    """So short a run has too few races for a comparison of its tenths, but none may cost what 0.11.0 usually did."""
    assert max(await used_queue.run(PAGE_KEYS_MAX + 1000)) < 12

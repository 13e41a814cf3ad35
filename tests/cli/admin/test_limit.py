"""The sizes that `limit set quota_bytes` takes, and those that `limit list` shows."""

from contextlib import suppress

import click
import pytest
from hypothesis import given, strategies as st

from paxoskv.cli.admin.limit import parse_quota
from paxoskv.kv.limits import QUOTA_BYTES_MAX, QUOTA_BYTES_MIN
from tests.cli.statuses import reports


@pytest.mark.parametrize(
    ("text", "size_bytes"),
    [("8000000", 8_000_000), ("8,000,000", 8_000_000), ("1.5 gb", 1_500_000_000), ("512Mi", 512 << 20), ("Auto", 0)],
)
def test_a_size_is_read_as_people_write_it(text, size_bytes):
    assert parse_quota(text) == size_bytes


@pytest.mark.parametrize("text", ["", "0", "500", "1,5GB", "-2GB", "2 gigs", "1e9", "99TB", "٢GB"])
def test_a_text_that_is_no_possible_size_is_refused(text):
    with pytest.raises(click.UsageError):
        parse_quota(text)


@given(st.text("0159.,_ kKmMgGtTiIbB-\n\u212a", max_size=12))
def test_any_text_is_a_possible_size_or_a_usage_error(text):
    with suppress(click.UsageError):
        assert QUOTA_BYTES_MIN <= parse_quota(text) <= QUOTA_BYTES_MAX


async def test_the_list_shows_the_quota_and_its_use(shell):
    for node in shell.nodes:
        node.always["status"] = reports(leader=1, cluster="c1", quota_bytes=9000, quota_used_bytes=20)
    (row,) = (await shell("limit", "list", "-o", "json")).document["limits"]
    assert (row["name"], row["used"], row["limit"]) == ("quota_bytes", 20, 9000)

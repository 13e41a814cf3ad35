"""Endpoints, keys and intervals as users write them."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import given, strategies as st

from paxoskv.client.arguments import (
    UNBOUNDED,
    Endpoint,
    interval,
    parse_endpoint,
    parse_endpoints,
    to_limit_s,
    to_patience_s,
    to_timeout_s,
)
from paxoskv.errors import BadRequest
from paxoskv.net.protocol import prefix_end

pytestmark = pytest.mark.core


@pytest.mark.parametrize(
    ("text", "endpoint"),
    [
        ("127.0.0.1:7301", Endpoint("127.0.0.1", 7301)),
        (" localhost:1 ", Endpoint("localhost", 1)),
        ("[::1]:65535", Endpoint("::1", 65535)),
    ],
)
def test_endpoint_is_read_and_written_alike(text: str, endpoint: Endpoint) -> None:
    assert parse_endpoint(text) == endpoint
    assert str(endpoint) == text.strip()


@pytest.mark.parametrize(
    "text", ["", "host", ":7301", "host:", "host:0", "host:65536", "host:-1", "host:7x", "::1:7301", "h:٣", "[]:1"]
)
def test_malformed_endpoint_is_refused(text: str) -> None:
    with pytest.raises(BadRequest, match="not host:port"):
        parse_endpoint(text)


def test_endpoints_come_as_text_or_sequence_each_once() -> None:
    expected = (Endpoint("a", 1), Endpoint("b", 2))
    assert parse_endpoints("a:1, b:2,,a:1") == expected
    assert parse_endpoints(["a:1", "b:2"]) == expected


@pytest.mark.parametrize("nothing", ["", " , ", []])
def test_no_endpoint_is_refused(nothing: str | list[str]) -> None:
    with pytest.raises(BadRequest, match="no endpoint"):
        parse_endpoints(nothing)


@given(st.binary(max_size=6), st.binary(max_size=6))
def test_interval_of_a_prefix_holds_what_begins_with_it_and_nothing_else(prefix: bytes, key: bytes) -> None:
    end = prefix_end(prefix)
    inside = prefix <= key and (end == UNBOUNDED or key < end)
    assert inside == key.startswith(prefix)


def test_interval_within_a_scope_never_leaves_it() -> None:
    assert interval("a", None, None, b"s/") == (b"s/a", b"s/b")
    assert interval(None, None, None, b"s/") == (b"s/", b"s0")
    assert interval(None, "b", None, b"s/") == (b"s/b", b"s0")
    assert interval(None, None, "c", b"s/") == (b"s/", b"s/c")
    assert interval(None, None, None, b"\xff") == (b"\xff", UNBOUNDED)


@pytest.mark.parametrize("check", [to_timeout_s, to_patience_s, to_limit_s])
def test_a_time_that_no_clock_can_count_is_refused(check: Callable[[float], float | None]) -> None:
    assert check(10**15) == 10**15
    with pytest.raises(BadRequest, match="the timeout is a number of 1329 bits: that is too many seconds"):
        check(10**400)

"""A web site that a browser has open must not reach a node on the same machine."""

from __future__ import annotations

import pytest

from paxoskv.web.allowed_hosts import AllowedHosts

LOCAL = AllowedHosts(["127.0.0.1", "kv.example", ""], is_local=True)
REMOTE = AllowedHosts(["10.0.0.1"], is_local=False)


@pytest.mark.parametrize(
    "host",
    [
        "localhost",
        "LocalHost:7501",
        "127.0.0.1:7501",
        "127.9.9.9",
        "[::1]:7501",
        "[::1]",
        "kv.example:80",
        "KV.example",
        "kv.example.:80",
    ],
)
def test_a_host_header_that_names_this_node_is_accepted(host: str) -> None:
    assert LOCAL.refusal({"Host": host}) is None


@pytest.mark.parametrize(
    "host",
    [
        "evil.example",
        "kv.example..",
        ".",
        "127.0.0.1.evil.example",
        "localhost.evil.example",
        "10.0.0.1:7501",
        "[fe80::1]",
        "",
        ":7501",
        "[",
    ],
)
def test_a_rebound_host_name_is_refused(host: str) -> None:
    assert "http_hosts" in (LOCAL.refusal({"Host": host}) or "")


def test_a_request_without_a_host_is_refused() -> None:
    assert LOCAL.refusal({})


def test_beyond_loopback_any_address_will_do_but_no_other_name() -> None:
    """An IP address cannot be rebound. Behind NAT or in a container, the node may not know its own address."""
    assert REMOTE.refusal({"Host": "192.168.1.7:7501"}) is None
    assert REMOTE.refusal({"Host": "evil.example:7501"})


@pytest.mark.parametrize(
    ("host", "origin", "site", "is_ours"),
    [
        ("localhost:7501", "http://localhost:7501", None, True),
        ("localhost:7501", "https://LOCALHOST:7501", None, True),
        ("localhost:7501", "http://localhost:3000", None, False),
        ("localhost:7501", "http://localhost:3000", "same-site", False),
        ("localhost:7501", "http://evil.example", None, False),
        ("localhost:7501", "http://evil.example", "cross-site", False),
        ("localhost:7501", "null", "cross-site", False),
        ("localhost:7501", "http://[", None, False),
        # A proxy uses its configured address, and the browser uses another one.
        ("127.0.0.1:7501", "http://kv.example", None, True),
        ("127.0.0.1:7501", "https://kv.example:8443", "same-origin", True),
        ("127.0.0.1:7501", "https://kv.example:8443", "same-site", False),
        ("127.0.0.1:7501", "http://localhost:8080", "same-origin", True),
        ("kv.example", "http://kv.example:8080", None, True),
        # Whatever the browser says, a name that was bent to the proxy is not ours.
        ("127.0.0.1:7501", "https://evil.example", "same-origin", False),
    ],
)
def test_only_our_own_page_may_ask(host: str, origin: str, site: str | None, is_ours: bool) -> None:
    headers = {"Host": host, "Origin": origin} | ({"Sec-Fetch-Site": site} if site else {})
    assert (LOCAL.refusal(headers) is None) == is_ours


def test_other_sites_may_link_here_and_use_nothing() -> None:
    """A browser says no origin for an image or a script, and would send the cookie to another port of the same host."""
    headers = {"Host": "localhost:7501", "Sec-Fetch-Site": "same-site", "Sec-Fetch-Mode": "no-cors"}
    assert LOCAL.refusal(headers)
    assert LOCAL.refusal(headers | {"Sec-Fetch-Mode": "navigate"}) is None


def test_a_name_may_be_listed_with_a_port() -> None:
    hosts = AllowedHosts(["kv.example:8443", " ", "::1"], is_local=True)
    assert hosts.refusal({"Host": "kv.example"}) is None
    assert hosts.refusal({"Host": ""})

"""Addresses from users: one that cannot be dialled is refused before every node has to try it (P35)."""

from __future__ import annotations

import pytest

from paxoskv.net.addresses import why_no_address


@pytest.mark.parametrize(
    "address",
    ["127.0.0.1:7401", "[::1]:7401", "[fe80::1%eth0]:7401", "db-1.example:1", "my_host:65535", "bücher.example:7401"],
)
def test_a_valid_address_is_accepted(address: str) -> None:
    assert why_no_address(address) is None


@pytest.mark.parametrize(
    ("address", "complaint"),
    [
        ("", "write HOST:PORT"),
        ("127.0.0.1", "write HOST:PORT"),
        ("127.0.0.1:0", "write HOST:PORT"),
        ("::1:7401", "write HOST:PORT"),
        ("\u200e127.0.0.1:7401", r"'\\u200e127.0.0.1:7401' is not a valid address: .* invisible character U\+200E"),
        ("127.0.0.1\u200b:7401", r"U\+200B"),
        ("\ufeffhost:7401", r"U\+FEFF"),
        ("my host:7401", r"U\+0020"),
        ("a\0b:7401", r"U\+0000"),
        ("bücher..example:7401", "bad host name"),
        ("bücher…example:7401", "bad host name"),
        ("a" * 64 + ".example:7401", "bad host name"),
        ("a." * 200 + "a:7401", "at most 253 characters"),
    ],
)
def test_an_invalid_address_is_refused_with_the_reason(address: str, complaint: str) -> None:
    """Copied text brings characters that no terminal shows."""
    with pytest.raises(ValueError, match=complaint):
        raise ValueError(why_no_address(address) or "")

"""The shell splits its lines as `shlex` does, also if a word is very long."""

from __future__ import annotations

import shlex

import pytest
from hypothesis import given, settings, strategies as st

from paxoskv.cli.shell_words import split_words


@settings(max_examples=1000)
@given(st.text("ab'\"\\ \t\r\n\xa0$"))
def test_a_line_has_the_words_that_shlex_finds(line: str) -> None:
    try:
        expected = shlex.split(line)
    except ValueError:
        with pytest.raises(ValueError, match=r"No closing quotation|No escaped character"):
            split_words(line)
    else:
        assert split_words(line) == expected


@pytest.mark.parametrize("quote", ["", "'", '"'])
def test_a_long_word_stays_whole(quote: str) -> None:
    word = "x" * (8 << 20)
    assert split_words(f"put key {quote}{word}{quote} # it's long") == ["put", "key", word]

"""The shell splits its lines as `shlex` does, also if a word is very long."""

from __future__ import annotations

import shlex

import pytest
from hypothesis import given, settings, strategies as st

from paxoskv.cli.shell_words import split_words


@settings(max_examples=1000)
@given(st.text("ab'\"\\ \t\xa0$"), st.text("\r\n"))
def test_a_line_has_the_words_that_shlex_finds(text: str, ending: str) -> None:
    line = text + ending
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


@pytest.mark.parametrize("quote", ["'", '"'])
@pytest.mark.parametrize("value", ["a\rb", "a\nb", "# a\r\n"])
def test_a_line_break_in_quotes_is_part_of_its_word(quote: str, value: str) -> None:
    assert split_words(f"put key {quote}{value}{quote} # why\r\n") == ["put", "key", value]


@pytest.mark.parametrize(("ending", "told"), [("\r", "CR alone"), ("\n", "several lines")])
@pytest.mark.parametrize("first", ["# set up", "# it's new", "put b 2 # why", "delete"])
def test_a_further_line_is_neither_a_comment_nor_arguments(first: str, ending: str, told: str) -> None:
    with pytest.raises(ValueError, match=told):
        split_words(f"{first}{ending}put a '1'\n")

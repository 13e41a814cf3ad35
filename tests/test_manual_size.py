"""The manual stays short enough to be read."""

from tests.manual import PAGES, read

WORDS_MAX = 16_000
REFERENCES = {"docs/api.md", "docs/rules.md", "docs/speed.md", "CHANGELOG.md"}
FOR_CONTRIBUTORS = {"docs/development.md", "docs/how-it-works.md", "docs/proof.md"}


def test_the_pages_for_users_and_operators_fit_their_budget():
    """Words count as for `wc -w`, code included. A new page counts unless it is listed above."""
    words = {page: len(read(page).split()) for page in PAGES if page not in REFERENCES | FOR_CONTRIBUTORS}
    assert sum(words.values()) <= WORDS_MAX, f"cut as much as you add, or move details to docstrings: {words}"


def test_only_pages_that_exist_are_exempt():
    assert set(PAGES) >= REFERENCES | FOR_CONTRIBUTORS

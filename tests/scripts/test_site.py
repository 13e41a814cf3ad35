"""The manual as a site. `.ci/run` builds it; the long tests here look at it in a browser."""

from __future__ import annotations

import re
import shutil

import click
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

import paxoskv
import paxoskv.testing
from tests.manual import PAGES, ROOT, read
from tests.web.browser import CHROMIUM, PHONE, WIDE, browser

pytest.importorskip("griffe", reason="mkdocstrings-python, which `make setup` installs, is missing")

from scripts.manual import pages, reference
from scripts.manual.__main__ import build
from scripts.manual.docstrings import as_markdown

RESULTS = "[...document.body.children].flatMap(one => [...one.shadowRoot?.querySelectorAll('a') ?? []])"
"""The links that a search has found."""


def test_the_navigation_has_every_page():
    linked = {
        link for section in pages.navigation(ROOT) for rows in section.values() for row in rows for link in row.values()
    }
    assert linked >= set(PAGES) - {"README.md", "docs/index.md"}


@pytest.mark.parametrize("module", [paxoskv, paxoskv.ops, paxoskv.testing], ids=lambda module: module.__name__)
def test_the_reference_has_every_public_name_once(module):
    described = [name for home, names in reference.contents().values() if home is module for name in names]
    assert sorted(described) == sorted(set(module.__all__) - {"__version__", "ops", "sync"})


@pytest.mark.parametrize("page", PAGES)
def test_a_blank_line_precedes_each_list_and_table(page):
    """The site's Markdown would join it to the paragraph."""
    prose = re.sub(r"^```.*?^```$", "", read(page), flags=re.DOTALL | re.MULTILINE)
    assert re.findall(r"^(?![-|#\s]|\d+\. ).+\n(?:[-|]|1\.) .+", prose, re.MULTILINE) == []


def test_secrets_beside_the_manual_are_not_published(tmp_path):
    top, source = tmp_path / "top", tmp_path / "source"
    own = ("README.md", "CHANGELOG.md", "LICENSE", "docs/page.png", "deploy/alerts.yml")
    for name in (*own, "deploy/.env", "deploy/certs/ca.key", "docs/example/.env"):
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text("public" if name in own else "secret")
    pages.copy(top, source)
    texts = "".join(file.read_text() for file in source.rglob("*") if file.is_file())
    assert (texts.count("public"), texts.count("secret")) == (len(own), 0)


def test_the_lines_about_arguments_become_a_list():
    docstring = "It waits.\na, b: conditions,\n    in two lines.\nttl_s: the time.\nRaises: TooLarge."
    assert as_markdown(docstring) == (
        "It waits.\n\n- `a`, `b`: conditions,\nin two lines.\n- `ttl_s`: the time.\n\n**Raises:** TooLarge."
    )


def test_a_colon_in_a_wrapped_sentence_begins_no_list():
    docstring = "The result is false if nothing was\nfound: test it."
    assert as_markdown(docstring) == docstring


@pytest.mark.long
def test_a_dead_link_fails_the_build(tmp_path):
    top = tmp_path / "top"
    shutil.copytree(ROOT, top, ignore=shutil.ignore_patterns(".*", "build", "tests", "__pycache__"))
    (top / "docs/jobs.md").write_text(read("docs/jobs.md") + "\n[nothing](client.md#nowhere)\n")
    with pytest.raises(click.ClickException, match="not built"):
        build(top, tmp_path / "project")


@pytest.mark.long
@pytest.mark.skipif(CHROMIUM is None, reason="no Chromium is installed")
async def test_a_reader_finds_the_page_about_cron_and_no_page_is_wider_than_a_phone(tmp_path):
    site = build(ROOT, tmp_path / "project")
    application = web.Application()
    application.router.add_static("/", site)
    async with TestServer(application) as server, browser(tmp_path / "profile") as chromium, chromium.tab() as tab:
        for page in [site / "index.html", *site.glob("docs/*.html"), *site.glob("reference/*.html")]:
            await tab.go(str(server.make_url(f"/{page.relative_to(site)}")), PHONE)
            await tab.until(f"location.pathname.endsWith('/{page.name}') && document.readyState == 'complete'")
            assert await tab.run("document.documentElement.scrollWidth") <= PHONE[0], page.name
        await tab.go(str(server.make_url("/docs/how-it-works.html")), (1280, 800))
        await tab.sees("The three roles")
        assert await tab.run("[...document.querySelectorAll('pre code')].every(c => c.scrollWidth <= c.clientWidth)")
        await tab.go(str(server.make_url("/reference/client.html")), WIDE)
        await tab.sees("timeout_s: float = 5.0")
        await tab.until("[...document.body.children].some(one => one.shadowRoot?.querySelector('input'))")
        await tab.click(".md-search__button")
        await tab.type("cron")
        await tab.until(f"{RESULTS}.slice(0, 3).some(link => link.href.includes('jobs.html'))")

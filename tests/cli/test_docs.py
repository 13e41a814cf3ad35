"""`paxoskv docs`: every page of the manual, from a checkout and from a wheel."""

from __future__ import annotations

import email
import os
import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from paxoskv.cli.docs import pages
from tests.cli.conftest import Call
from tests.manual import PAGES, ROOT, read


def test_every_page_has_a_topic(call: Call) -> None:
    topics = call("docs", "-o", "json").document["topics"]
    texts = {call("docs", topic["topic"], "-o", "json").document["text"] for topic in topics}
    assert texts >= {read(page) for page in PAGES}
    assert all(topic["summary"] for topic in topics)
    assert [line.split()[0] for line in call("docs").out.decode().splitlines()[1:]] == [one["topic"] for one in topics]


def test_a_page_is_printed_as_it_is(call: Call) -> None:
    """Also the examples of configuration, which go into files."""
    assert call("docs", "cron").out == (ROOT / "docs/jobs.md").read_bytes()
    assert call("docs", "Client").out == (ROOT / "docs/client.md").read_bytes()
    assert call("docs", "node.example.toml").out == (ROOT / "deploy/node.example.toml").read_bytes()


def test_every_released_topic_stays(call: Call) -> None:
    released = (
        "readme tutorial jobs frameworks embedding testing troubleshooting client recipes settings transactions api"
        " commands etcd export web limits changelog deployment operations members security backup monitoring repairs"
        " speed how-it-works development proof rules index local glossary redis three"
    )
    assert set(released.split()) <= {topic["topic"] for topic in call("docs", "-o", "json").document["topics"]}


@pytest.mark.parametrize(
    ("topic", "subheading"),
    [
        ("transactions", "Leases"),
        ("export", "Files from other stores"),
        ("members", "Moving a node"),
        ("web", "Behind a proxy"),
        ("proxies", "Host names"),
    ],
)
def test_a_topic_within_a_page_prints_its_own_section(call: Call, topic: str, subheading: str) -> None:
    text = call("docs", topic).out.decode()
    (heading,) = re.findall(r"^## (.+)$", text, re.MULTILINE)
    assert heading.lower().startswith(topic)
    assert f"\n### {subheading}\n" in text


def test_the_topics_and_sections_that_messages_and_deployment_files_name_exist() -> None:
    files = [*(ROOT / "paxoskv").rglob("*.py"), *(page.path for page in pages().values())]
    text = re.sub(r'"\n +f?"', "", "".join(file.read_text(encoding="utf-8") for file in files))
    named = set(re.findall(r"(?:“([^”]+)” in )?`paxoskv docs ([a-z][^` ]+)`(?:, ([A-Z][a-z ]+)\))?", text))
    assert ("Replacing the CA", "repairs", "") in named
    for before, topic, after in named:
        page, heading = pages()[topic].read(), before or after
        assert not heading or f"# {heading}\n" in page


def test_every_file_for_deployments_is_printed(call: Call) -> None:
    """The manual recommends these as templates for operators."""
    files = sorted(file for file in (ROOT / "deploy").glob("[!.]*") if file.is_file() and file.suffix != ".db")
    assert [call("docs", file.name).out == file.read_bytes() for file in files] == [True] * len(files)


@pytest.mark.parametrize(
    ("word", "topic"),
    [
        *[("cron", "jobs"), ("Django", "frameworks"), ("pytest", "testing"), ("restore", "backup"), ("p29", "rules")],
        *[("lease", "transactions"), ("watch", "transactions"), ("election", "recipes"), ("rate limit", "recipes")],
        *[("auth", "security"), ("config", "settings"), ("env", "commands"), ("test", "testing")],
        *[("fencing", "recipes"), ("guard", "recipes"), ("faults", "known-faults"), ("gevent", "rare-cases")],
        *[("traces", "monitoring"), ("proxy", "proxies"), ("APScheduler", "migrating"), ("stolen", "repairs")],
    ],
)
def test_a_word_finds_the_page_about_it(call: Call, word: str, topic: str) -> None:
    assert call("docs", word, "-o", "json").document["topic"] == topic


def test_a_word_on_several_pages_names_the_others_on_standard_error(call: Call) -> None:
    outcome = call("docs", "restore")
    assert outcome.out == (ROOT / "docs/backup.md").read_bytes()
    assert "This is the page 'backup'. See also: " in outcome.err
    assert call("docs", "backup").err == ""


@pytest.mark.parametrize("word", ["cleint", "", " ", ".*.*"])
def test_an_unknown_word_is_answered_with_the_topics(call: Call, word: str) -> None:
    outcome = call("docs", word)
    assert outcome.code == 2
    assert repr(word) in outcome.err
    assert " client," in outcome.err


def test_the_wheel_brings_the_manual_and_its_licence(tmp_path: Path) -> None:
    pytest.importorskip("hatchling", reason="hatchling, which builds the wheel, is not installed")
    subprocess.run(
        [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(tmp_path)], cwd=ROOT, check=True
    )
    (wheel,) = tmp_path.glob("*.whl")
    zipfile.ZipFile(wheel).extractall(tmp_path / "installed")
    told = [
        subprocess.check_output(
            [sys.executable, "-m", "paxoskv", "docs", topic],
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(tmp_path / "installed")},
        )
        for topic in ("readme", "client", "node.example.toml", "alerts.yml", "dashboard.json")
    ]
    if (ROOT / ".git").exists():
        commit = (tmp_path / "installed" / "paxoskv" / "commit.txt").read_text()
        assert re.fullmatch(r"[0-9a-f]{12,40}(-dirty)?\n", commit), "for `paxoskv --version`"
    (metadata,) = (tmp_path / "installed").glob("*.dist-info/METADATA")
    about = email.message_from_bytes(metadata.read_bytes())  # what `pip show` prints
    assert (about["License-Expression"], about["License"], about["License-File"]) == ("Apache-2.0", None, "LICENSE")
    paths = ("README.md", "docs/client.md", "deploy/node.example.toml", "deploy/alerts.yml", "deploy/dashboard.json")
    assert told == [(ROOT / path).read_bytes() for path in paths]

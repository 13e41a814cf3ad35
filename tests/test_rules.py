"""Every code that the source or a test cites is explained in `docs/rules.md`, or in a list of faults."""

from __future__ import annotations

import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

from scripts.mutants.catalogue import catalogue
from tests.manual import ROOT, read

CODE = re.compile(r"\b[HIPRS]\d{1,2}[a-z]?\b")
RULES = re.findall(r"^\| ([A-Z]\d+[a-z]?) \| .+ \| `(\S+)` \|$", read("docs/rules.md"), re.MULTILINE)


def codes_in(path: Path) -> set[str]:
    return set(CODE.findall(path.read_text(encoding="utf-8")))


def faults_listed_by(*arguments: str) -> set[str]:
    printed = subprocess.check_output([sys.executable, "-m", "paxoskv", *arguments], text=True)
    table = printed.partition("\n\n")[0]
    return {code for code in CODE.findall(table) if code[0] in "RS"}


def test_the_rules_are_those_that_are_cited() -> None:
    """A new code needs a line on that page, unless it is that of a fault; a code that nobody cites has none."""
    sources = (path for folder in ("paxoskv", "scripts", "tests") for path in (ROOT / folder).rglob("*.py"))
    cited = {code for path in sources for code in codes_in(path)}
    faults = faults_listed_by("simulate", "--list-faults") | faults_listed_by("verify", "--faults", "list")
    written = Counter(code for code, _ in RULES)
    assert (cited - faults - set(written), set(written) - cited) == (set(), set()), "(not explained, not cited)"
    assert max(written.values()) == 1


def test_each_rule_names_a_test_file() -> None:
    assert [(code, place) for code, place in RULES if not re.fullmatch(r"tests/(\w+/)*test_\w+\.py", place)] == []


def test_a_rule_is_cited_by_the_test_file_that_it_names() -> None:
    assert [(code, place) for code, place in RULES if code not in codes_in(ROOT / place)] == []


def test_a_rule_with_mutants_names_the_file_that_kills_one_of_them() -> None:
    """Only a mutant's first file counts. The later ones are fallbacks, which need not fail."""
    killers = {(mutant.rule_code, mutant.tests[0]) for mutant in catalogue()}
    mutated = {code for code, _ in killers}
    assert [(code, place) for code, place in RULES if code in mutated and (code, place) not in killers] == []

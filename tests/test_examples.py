"""The Python of the manual, in blocks and in sentences, passes a strict type check."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.manual import PAGES, ROOT, blocks, read

BLOCKING = "import paxoskv; kv = paxoskv.sync.connect('')\n"
"""What an example finds that does not connect by itself."""
ASYNCIO = "import paxoskv\nasync def fragment(kv: paxoskv.Client) -> None:\n    "
CHECKS = '# mypy: enable-error-code="truthy-bool, unused-awaitable"\n'
"""These find a missing `await`. As flags, they would also apply to paxoskv itself and invalidate mypy's cache."""

BLOCKING_TYPES = """
from collections.abc import Iterator
from typing import Any, assert_type
import paxoskv

with paxoskv.sync.connect() as kv, kv.lease(600) as lease, kv.watch("a") as events:
    assert_type(kv, paxoskv.sync.Client)
    assert_type(lease, paxoskv.sync.Lease)
    assert_type(events.next(5), paxoskv.Event)
    assert_type(kv.put("k", b"v"), paxoskv.PutResult)
    assert_type(kv.get("k", consistency="stale"), paxoskv.GetResult)
    assert_type(kv.cas("k", "w", expect="v"), paxoskv.CasResult)
    assert_type(kv.scan("k"), Iterator[paxoskv.Entry])
    assert_type(kv.range("k", limit=1), paxoskv.RangeResult)
    assert_type(kv.delete("k"), paxoskv.DeleteResult)
    assert_type(kv.status(), dict[str, Any])
"""
"""The blocking client derives its types from the asyncio client. The examples would also pass if they became Any."""

MISTAKES = {
    "condition": 'Write `if kv.cas("owner", "me", absent=True):`.',
    "statement": '```python\nawait kv.sync()\n```\nWrite `kv.put("a", "b")`.',
    "argument": '```python\nkv.sync()\n```\nWrite `await kv.put("a", "b", lease=kv.grant(60))`.',
    "name": '```python\nkv.sync()\n```\nWrite `kv.put("a", "b", ttl=60)`.',
}


def fragments(text: str) -> Iterator[str]:
    """Yield a program for each use of `kv` in a sentence.

    A reader takes it for the client of the example above. It is asyncio if it says so, or if there is no such example.
    """
    is_asyncio = True
    for language, block, span in re.findall(r"^```(\w*)\n(.*?)^```$|`([^`]+)`", text, re.DOTALL | re.MULTILINE):
        if language == "python":
            is_asyncio = uses_asyncio(block)
        elif re.search(r"(?<![\w/])kv\.\w+\(", span):
            statement = " ".join(span.split()) + (" pass" if span.endswith(":") else "")
            yield (ASYNCIO if is_asyncio or uses_asyncio(span) else BLOCKING) + statement


def uses_asyncio(code: str) -> bool:
    return re.search(r"\b(async|await)\b", code) is not None


def programs(page: str) -> Iterator[str]:
    for block in blocks(page):
        if block.language == "python":
            text = block.text.replace("from store import kv\n", "")
            has_client = text == block.text and re.search(r"\b(connect|serve)\(", text)
            yield text if has_client else BLOCKING + text
    yield from fragments(read(page))


def test_examples_pass_a_strict_type_check_that_finds_a_missing_await(tmp_path: Path) -> None:
    """One run for all of them, with the settings and the cache of the project's own."""
    for page in PAGES:
        for number, program in enumerate(programs(page)):
            (tmp_path / f"{Path(page).stem.replace('-', '_')}_{number}.py").write_text(
                CHECKS + program, encoding="utf-8"
            )
    for name, text in MISTAKES.items():
        (program,) = fragments(text)
        (tmp_path / f"wrong_{name}.py").write_text(CHECKS + program, encoding="utf-8")
    (tmp_path / "blocking_types.py").write_text(BLOCKING_TYPES, encoding="utf-8")
    command = [sys.executable, "-m", "mypy", "--strict", *map(str, sorted(tmp_path.glob("*.py")))]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=300, check=False)
    refused = set(re.findall(r"(\w+)\.py:\d+: error", done.stdout))
    assert refused == {f"wrong_{name}" for name in MISTAKES}, done.stdout + done.stderr

"""Makes the README's picture of a story: `python -m tests.verification.simulator.picture` in the repository's root."""

from __future__ import annotations

import asyncio
import base64
import tempfile
from pathlib import Path

from paxoskv.verification.simulator.tracing.story_player import StoryPlayer
from paxoskv.verification.simulator.tracing.story_slides import story_page
from paxoskv.verification.simulator.tracing.teaching_stories import STORIES
from tests.manual import ROOT
from tests.web.browser import browser

FILE = ROOT / "docs" / "story.png"
SIZE = (1040, 1200)
AREA = """(({ x, y, width, height }) => ({ x: x - 12, y: y + 1, width: width + 24, height: height + 8, scale: 1 }))(
    document.querySelector('.slides > div').getBoundingClientRect()
)"""


async def picture(directory: Path) -> bytes:
    """Return a screenshot of the step in which the new leader finds the old leader's write."""
    STORIES["leader-dies"].script(stage := StoryPlayer())
    steps, page = stage.steps, directory / "story.html"
    page.write_text(story_page("A story", steps), encoding="utf-8")
    async with browser(directory / "profile") as chromium, chromium.tab() as tab:
        await tab.go(page.as_uri(), SIZE)
        for _ in range(next(index for index, step in enumerate(steps) if "highest vote" in step.lesson)):
            await tab.click("button", "Next")
        taken = await tab.call("Page.captureScreenshot", format="png", clip=await tab.run(AREA))
    return base64.b64decode(taken["data"])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:  # the browser still writes to it
        FILE.write_bytes(asyncio.run(picture(Path(folder))))

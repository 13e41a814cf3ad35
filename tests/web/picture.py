"""Makes the picture of the page in the manual: `python -m tests.web.picture` from the root of the repository."""

from __future__ import annotations

import asyncio
import json
import tempfile
from pathlib import Path

from tests.manual import ROOT
from tests.web.conftest import Stage, standing

FILE = ROOT / "docs" / "page.png"
SIZE = (1120, 810)
DATABASE = {"host": "db1.example", "port": 5432}


async def main() -> None:
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:  # the browser still writes to it
        async with standing(Path(directory), nodes=3) as stage:
            FILE.write_bytes(await picture(stage))


async def picture(stage: Stage) -> bytes:
    """Return a screenshot of the history of a key."""
    for name in ("cache", "database", "features/beta", "features/dark-mode", "limits", "log-level"):
        await stage.kv.put(f"config/prod/{name}", json.dumps(DATABASE if name == "database" else {"value": len(name)}))
    changed = {**DATABASE, "host": "db2.example"}
    revision = (await stage.kv.put("config/prod/database", json.dumps(changed))).revision
    place = f"#keys?prefix=config/prod/&key=config/prod/database&version={revision}"
    async with stage.tab(place, "ana", SIZE) as tab:
        await tab.sees("db1.example", ".difference")
        await tab.until("document.querySelector('#state .fine')")
        await tab.run("document.activeElement.blur()")
        await tab.call("Emulation.setScrollbarsHidden", hidden=True)
        return await tab.picture()


if __name__ == "__main__":
    asyncio.run(main())

"""Run the tests of redis-py's lock against `paxoskv.compat.redis`: python -m scripts.redis_py"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from scripts.cluster import cluster
from scripts.etcd.tools import fetch_source

VERSION = "8.2.1"
ROOT = Path(__file__).resolve().parents[2]
BUILD = ROOT / "build" / "redis-py"

FILES = {"test_blocking.py": "tests/test_lock.py", "test_asyncio.py": "tests/test_asyncio/test_lock.py"}
REPLACEMENTS = {
    r"^from redis import lock as lock_module$": "import paxoskv.compat.redis as lock_module",
    r"^import redis\.asyncio\.lock as lock_module$": "import paxoskv.compat.redis as lock_module",
    r"^from redis\.lock import Lock$": "from paxoskv.compat.redis import Lock",
    r"^from redis\.asyncio\.lock import Lock$": "from paxoskv.compat.redis import AsyncLock as Lock",
    r"^from redis\.exceptions import .*$": "from paxoskv.compat.redis import LockError, LockNotOwnedError",
    r"^from redis\.client import Redis$": "from scripts.redis_py.stand_ins import Redis",
    r"^from \.conftest import _get_client$": "from scripts.redis_py.stand_ins import get_client as _get_client",
    r'"mod_time"': '"time"',
}
"""Only the imports change, and the name of the clock that some tests replace."""

SETTINGS = "[pytest]\nasyncio_mode = auto\nasyncio_default_fixture_loop_scope = function\nmarkers = onlynoncluster\n"


def main() -> int:
    """Return the exit code of pytest, which gets this program's arguments."""
    BUILD.mkdir(parents=True, exist_ok=True)
    archive = fetch_source(Path(sys.executable), "redis", VERSION, BUILD)
    with tempfile.TemporaryDirectory() as temporary, tarfile.open(archive) as source, cluster(BUILD) as nodes:
        directory = Path(temporary)
        (directory / "pytest.ini").write_text(SETTINGS, encoding="utf-8")
        for name, member in FILES.items():
            content = source.extractfile(f"redis-{VERSION}/{member}")
            assert content is not None, member
            text = content.read().decode()
            for pattern, replacement in REPLACEMENTS.items():
                text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
            (directory / name).write_text(text, encoding="utf-8")
        command = [sys.executable, "-m", "pytest", "-p", "scripts.redis_py.stand_ins", "-q"]
        variables = {"PAXOSKV_ENDPOINTS": nodes.endpoints, "PYTHONPATH": str(ROOT)}
        return subprocess.call([*command, *sys.argv[1:]], cwd=directory, env=os.environ | variables)


if __name__ == "__main__":
    sys.exit(main())

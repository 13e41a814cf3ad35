"""The manual's uvicorn server is listed only while its port accepts requests."""

from contextlib import ExitStack

import pytest

from paxoskv import testing
from tests.hosts.servers import shown, start, visit
from tests.support import wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.linux]

PATIENCE_S = 90.0

APPLICATION = """
async def app(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"served"})
"""


def test_it_leaves_the_list_at_sigterm_while_it_still_serves(tmp_path, ports):
    (port,) = ports.take(1)
    program = shown("uvicorn.Server").replace("10.0.0.7", "127.0.0.1").replace("8000", str(port))
    # The test ends the pause, because no fixed time is long enough on a busy machine.
    pause = "while not os.path.exists('noticed'): await asyncio.sleep(0.02)"
    (tmp_path / "server.py").write_text("import os\n" + program.replace("await asyncio.sleep(2)", pause))
    (tmp_path / "app.py").write_text(APPLICATION)
    with (
        testing.node() as node,
        node.client(timeout_s=PATIENCE_S) as kv,
        kv.watch("services/web/") as changes,
        ExitStack() as stack,
    ):
        server = start(tmp_path, "python server.py", node.endpoints, stack)
        assert changes.next(PATIENCE_S).value == f"127.0.0.1:{port}".encode()
        assert b"served" in visit(port)
        server.terminate()
        assert changes.next(PATIENCE_S).entry is None
        assert b"served" in visit(port)
        (tmp_path / "noticed").touch()
        wait_for(lambda: server.poll() is not None)
        assert "Finished server process" in (tmp_path / "log").read_text()

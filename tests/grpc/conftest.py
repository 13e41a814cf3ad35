"""A gRPC server that echoes, and the rule that no exception reaches the event loop, where it would end a node."""

import asyncio
import time

import pytest

from paxoskv.grpc.server import Server
from paxoskv.grpc.status import Code, RpcError
from paxoskv.internal.memory_budget import MemoryBudget
from paxoskv.internal.time_budget import LoopScheduler


class Echo(Server):
    """calls: all that were dispatched. Those of unknown paths are left to the test. echoed: messages of /t/stream."""

    def __init__(self):
        super().__init__(
            self._dispatch,
            {b"/t/stream", b"/t/unread"},
            MemoryBudget(),
            LoopScheduler(asyncio.get_running_loop(), time.monotonic),
        )
        self.calls, self.cancelled, self.tasks, self.echoed = [], [], [], 0

    def _dispatch(self, call, path, request):
        self.calls.append(call)
        call.on_cancel = lambda: self.cancelled.append(call)
        if path == b"/t/echo":
            call.finish(request)
        elif path == b"/t/zeros":
            call.finish(bytes(int(request)))
        elif path == b"/t/fail":
            call.fail(RpcError(Code.NOT_FOUND, request.decode()))
        elif path == b"/t/stream":
            self.tasks.append(asyncio.create_task(self._echo_all(call)))

    async def _echo_all(self, call):
        try:
            while (message := await call.receive()) is not None:
                self.echoed += 1
                call.send(message)
        except RpcError as error:
            call.fail(error)
        call.end()


@pytest.fixture
async def server():
    escaped = []
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: escaped.append(context))
    echo = Echo()
    yield echo
    for connection in list(echo.connections):
        connection.transport.abort()
    await asyncio.wait_for(asyncio.gather(*echo.tasks, asyncio.sleep(0)), 10)
    assert (escaped, echo.request_bytes, echo.backlog.size_bytes) == ([], 0, 0)

"""Calls of etcd's API at a `LiveNode`, without a transport. A test decides when their client reads, and leaves."""

import asyncio
from collections import deque

from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.api import Api
from paxoskv.grpc.protobuf import decode, encode
from tests.node.live import LiveNode, idle


class Call:
    """A `paxoskv.etcd.call_context.Call`. outcome: None while it is open, then "OK", or code and text of its error."""

    is_json, peername, on_cancel = False, "127.0.0.1:9", None
    transport = None

    def __init__(self, method, metadata, certificate):
        self.method, self.metadata, self.certificate, self.peer = method, metadata, certificate, self
        self.is_open = self.is_writable = True
        self.outcome, self.responses = None, []
        self._requests, self._held, self._arrived = deque(), [], asyncio.Event()

    # The client's side

    async def request(self, *requests):
        """Send requests of a stream, where None ends them. Return the responses that were not returned yet."""
        self._requests.extend(one and encode(one) for one in requests)
        self._arrived.set()
        return await self.news()

    async def news(self):
        await idle()
        responses, self.responses = self.responses, []
        return responses

    def make_room(self):
        self.is_writable, held, self._held = True, self._held, []
        for work in held:
            work()

    def disconnect(self):
        self._close("left")
        if self.on_cancel is not None:
            self.on_cancel()

    # The node's side

    def hold(self, work):
        self._held.append(work)

    async def receive(self):
        while not self._requests:
            self._arrived.clear()
            await self._arrived.wait()
        return self._requests.popleft()

    def take(self):
        return self._requests.popleft() if self._requests and self._requests[0] is not None else None

    def send(self, message):
        self.responses.append(decode(self.method.response, message))

    async def send_parts(self, parts):
        self.send(b"".join(parts))

    def finish(self, message):
        self.send(message)
        self.end()

    def end(self):
        self._close("OK")

    def fail(self, error):
        self._close(f"{error.code.name} {error.message.removeprefix('etcdserver: ')}")

    def _close(self, outcome):
        self.is_open, self.outcome = False, self.outcome or outcome


class Direct(LiveNode):
    """`await node(method, ...)` returns the response to a request with these fields, or the text of its error.

    metadata, certificate: of the next calls.
    """

    def __init__(self, limits=None, **settings):
        super().__init__(limits, **settings)
        self.etcd, self.metadata, self.certificate = Api(self.api), {}, None

    def dispatch(self, method, payload=b""):
        call = Call(method, {b":path": method.path.encode(), **self.metadata}, self.certificate)
        self.etcd.dispatch(call, method.path.encode(), payload)
        return call

    async def begin(self, method, *arguments, **named):
        """Return a call once it has ended or waits."""
        call = self.dispatch(method, encode(method.request(*arguments, **named)))
        await idle()
        return call

    async def __call__(self, method, *arguments, **named):
        call = await self.begin(method, *arguments, **named)
        return call.responses[0] if call.outcome == "OK" else call.outcome

    async def keys(self, key=b"\0", end=b"\0", **options):
        return [one.key for one in (await self(methods.RANGE, key, end, **options)).kvs]

    async def watch(self, *arguments, **named):
        """Return a call of Watch with one watch."""
        call = self.dispatch(methods.WATCH)
        [created] = await call.request(create(*arguments, **named))
        assert not created.canceled, created
        return call

    def log_in(self, user):
        """Make the next calls with a token of a user."""
        token = self.api.logins._signed(user, self.machine.rights.epoch_of(user), 1 << 40)
        self.metadata[b"token"] = token.encode()

    def counted(self):
        """Return how many requests were counted since the last time, by kind and status."""
        counts = self.api.counts
        answered, counts.served = counts.answered, dict.fromkeys(counts.served, 0)
        counts.refused.clear()
        return answered


async def ready(limits=None, **settings):
    """Return a node whose store is at revision 1, and has a session."""
    node = Direct(limits, **settings)
    await node(methods.DELETE_RANGE, b"k")
    node.counted()
    return node


def create(*arguments, **named):
    return m.WatchRequest(m.WatchCreateRequest(*arguments, **named))


def put(key, value=b"v", **options):
    return m.RequestOp(request_put=m.PutRequest(key, value, **options))


def get(*bounds, **options):
    return m.RequestOp(m.RangeRequest(*bounds, **options))


def delete(*bounds, **options):
    return m.RequestOp(request_delete_range=m.DeleteRangeRequest(*bounds, **options))


def nested(*lists):
    return m.RequestOp(request_txn=m.TxnRequest(*lists))

"""grpcio's server, or with a port its client. A process of its own: it starts threads, and other tests fork."""

import sys
from concurrent.futures import ThreadPoolExecutor
from random import Random

import grpc

from paxoskv.grpc.server import MESSAGE_BYTES_MAX

MESSAGES = [Random(size).randbytes(size) for size in (0, 1, 16_379, 16_380, 65_536, *[MESSAGE_BYTES_MAX] * 3)]
TEXT = "100% größer\n%41"


def serve():
    handlers = {
        "echo": grpc.unary_unary_rpc_method_handler(lambda request, call: request),
        "fail": grpc.unary_unary_rpc_method_handler(lambda text, call: call.abort(grpc.StatusCode.NOT_FOUND, text)),
        "stream": grpc.stream_stream_rpc_method_handler(lambda requests, call: requests),
    }
    with ThreadPoolExecutor(2) as threads:
        server = grpc.server(threads, [grpc.method_handlers_generic_handler("t", handlers)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        print(port, flush=True)  # noqa: T201 - the test reads it
        sys.stdin.read()
        server.stop(None).wait()


def use(our_port):
    with grpc.insecure_channel(f"127.0.0.1:{our_port}", [("grpc.enable_http_proxy", 0)]) as channel:
        calls = [channel.unary_unary("/t/echo").future(one, 60, [("token", "secret")]) for one in MESSAGES]
        assert [call.result() for call in calls] == MESSAGES
        assert list(channel.stream_stream("/t/stream")(iter(MESSAGES), 60)) == MESSAGES
        too_large = channel.unary_unary("/t/echo").future(bytes(3 * MESSAGE_BYTES_MAX), 60)
        assert too_large.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
        failed = channel.unary_unary("/t/fail").future(TEXT.encode(), 60)
        assert (failed.code(), failed.details()) == (grpc.StatusCode.NOT_FOUND, TEXT)


if __name__ == "__main__":
    use(sys.argv[1]) if sys.argv[1:] else serve()

"""The part of HTTP/2, gRPC and protobuf that etcd's API needs. This package knows nothing about etcd or about keys.

The Python libraries for gRPC spend more processor time on one call than a whole cluster spends on a put, so the
protocol is implemented here. The tests use those libraries as peers.

Where to start reading: `server` and `client` (calls), `status` (how a call fails), `http2` (frames, flow control and
limits, for both sides), `receive_buffer` (received messages), `hpack` (header compression), `protobuf` (messages as
bytes), `protojson` (messages as JSON), `stalls` (uploads that are in the way).
"""

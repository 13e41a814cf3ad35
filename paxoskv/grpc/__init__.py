"""The part of HTTP/2, gRPC and protobuf that etcd's API needs. This package knows nothing about etcd or about keys.

The protocol is implemented here because a node serves all calls on one core, and the Python libraries for gRPC need
more processor time for each call. The tests use those libraries as peers. "Design decisions" in docs/how-it-works.md
gives the price of this choice.

Where to start reading: `server` and `client` (calls), `status` (how a call fails), `http2` (frames, flow control and
limits, for both sides), `receive_buffer` (received messages), `hpack` (header compression), `protobuf` (messages as
bytes), `protojson` (messages as JSON), `stalls` (uploads that are in the way).
"""

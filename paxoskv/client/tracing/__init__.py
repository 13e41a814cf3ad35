"""OpenTelemetry's traces. OpenTelemetry itself is imported only when `connect` gets a `tracer_provider`.

A method that gets a span is marked `@traced`, and its class says in `_subject` what the span is about.

Two rules keep inner requests out of the traces. A call makes no span while another call is open in its context, unless
that one runs the user's work. And a recipe gets a view that makes no spans (see `to_store`), which covers its
background tasks.

Where to start reading: `decorators` (what gets a span), `spans` (all use of OpenTelemetry). The blocking client makes
the same spans on the caller's thread, in `paxoskv.sync.tracing`.
"""

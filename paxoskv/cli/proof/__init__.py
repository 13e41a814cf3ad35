"""Commands that measure and test: `bench` with `bench_worker`, `simulate`, `verify`, and `check`."""

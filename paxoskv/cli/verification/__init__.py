"""Commands that measure and test: `bench` (with `bench_worker`, `bench_operations`), `simulate`, `verify`, `check`."""

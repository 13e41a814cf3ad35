"""Commands that measure and test: `bench`, `simulate`, `verify` and `check_history`.

`bench` runs its `bench_operations` in each `bench_worker`.
"""

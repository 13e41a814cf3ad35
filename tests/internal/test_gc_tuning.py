"""The allocator keeps the memory of large buffers once it has been told to expect them."""

import platform
import subprocess
import sys

import pytest

PROGRAM = """
import resource
from paxoskv.internal.gc_tuning import expect_buffers

expect_buffers(2 << 20)
for round in range(101):
    if round == 1:
        before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    buffers = [b"x" * 300_000 for _ in range(4)]
    del buffers
print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other allocators have other rules")
def test_large_buffers_do_not_fault_their_pages_in_again() -> None:
    assert int(subprocess.check_output([sys.executable, "-c", PROGRAM])) < 1_000, "each round touches 300 pages"

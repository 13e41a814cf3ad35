"""The node warns if a full store would not fit into memory beside the application."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given, strategies as st

from paxoskv.embedded import memory_warning
from paxoskv.embedded.memory_warning import private_bytes, warning
from paxoskv.node.runtime import memory
from tests.embedded.conftest import PATIENCE_S, serve
from tests.support import eventually

MB = 1 << 20


def container(size_bytes: int) -> list[memory.Limit]:
    return [
        memory.Limit(1 << 40, "the memory of the machine", None),
        memory.Limit(size_bytes, "the limit of the cgroup (memory.max)", "RssAnon"),
    ]


def test_the_default_quota_fits_beside_a_small_application_only() -> None:
    limits, quota_bytes = container(2048 * MB), memory.safe_quota(2048 * MB)
    assert warning(limits, quota_bytes, 100 * MB) is None
    assert re.search(r"memory\.max.*quota_bytes=333000000 ", warning(limits, quota_bytes, 1000 * MB))
    assert "`paxoskv limit set quota_bytes 333000000`" in warning(limits, quota_bytes, 1000 * MB, is_set=True)
    assert warning(limits, quota_bytes, 1900 * MB).endswith("No quota is small enough, so add memory")


@given(st.integers(64 * MB, 1 << 38), st.integers(MB, 1 << 38), st.integers(1, 1 << 38))
def test_the_quota_that_is_named_is_smaller_and_fits(size_bytes: int, quota_bytes: int, application_bytes: int) -> None:
    text = warning(container(size_bytes), quota_bytes, application_bytes)
    if named := re.search(r"quota_bytes=(\S+)", text or ""):
        assert 0 < int(named[1]) < quota_bytes
        assert warning(container(size_bytes), int(named[1]), application_bytes) is None


def test_a_limit_of_each_process_is_not_shared() -> None:
    own = memory.Limit(1024 * MB, "the resource limit (ulimit -v)", "VmSize")
    assert warning([own, *container(8192 * MB)], 300 * MB, 900 * MB) is None


def test_shared_pages_count_once_and_a_process_that_has_ended_not_at_all(tmp_path: Path) -> None:
    files = {"1/smaps_rollup": "Pss_Anon: 3 kB\n", "1/status": "RssAnon: 9 kB\n", "2/status": "RssAnon: 4 kB\n"}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert private_bytes([1, 2, 3], tmp_path) == 7 << 10


@pytest.mark.cluster
@pytest.mark.linux
async def test_the_warning_reaches_the_log_of_the_application(data, members, caplog) -> None:
    async with serve(data, members, quota_bytes=1 << 44):
        await eventually(lambda: "would not both fit into memory" in caplog.text, PATIENCE_S)


@pytest.mark.parametrize("is_set", [True, False])
async def test_the_warning_is_repeated_only_when_the_application_has_grown(monkeypatch, caplog, is_set) -> None:
    sizes_mb = [100, 900, 900, 1100, 1200, 1200, 1200, 1200]
    sleep, to_thread = AsyncMock(side_effect=[None] * len(sizes_mb)), AsyncMock(side_effect=lambda call, *a: call(*a))
    monkeypatch.setattr(memory_warning, "asyncio", SimpleNamespace(sleep=sleep, to_thread=to_thread))
    monkeypatch.setattr(memory_warning, "private_bytes", measure := Mock(side_effect=[mb * 10**6 for mb in sizes_mb]))
    monkeypatch.setattr(memory, "limits", lambda: container(2048 * MB))
    report = {"quota_bytes": memory.safe_quota(2048 * MB), "quota_is_set": is_set}
    with suppress(StopAsyncIteration):
        await memory_warning.watch(SimpleNamespace(report=lambda: report), SimpleNamespace(pids={7}))
    assert re.findall(r"the application uses ([\d,.]+)", caplog.text) == ["900.0", "1,200.0"]
    assert ("limit set" in caplog.text, measure.call_args.args) == (is_set, ({7},))
    assert [call.args[0] for call in sleep.call_args_list] == [1, 2, 4, 8, 16, 32, 60, 60, 60]

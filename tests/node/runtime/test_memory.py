"""The limits on a node's memory, its default quota, and its exit when it reaches one."""

import resource

import pytest

from paxoskv.node.runtime import memory
from paxoskv.node.runtime.exits import OUT_OF_MEMORY

MIB = 1 << 20


def cgroup_limits(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return sorted((limit.size_bytes, limit.field) for limit in memory.limits(root) if "cgroup" in limit.name)


def test_the_limits_of_a_cgroup_and_of_those_above_it_count(tmp_path):
    files = {
        "proc/self/cgroup": "0::/pods/one\n",
        "sys/fs/cgroup/pods/one/memory.max": "max\n",
        "sys/fs/cgroup/pods/one/memory.high": "300\n",
        "sys/fs/cgroup/pods/memory.max": "400\n",
        "sys/fs/cgroup/other/memory.max": "1\n",
    }
    assert cgroup_limits(tmp_path, files) == [(300, None), (400, "RssAnon")]


def test_a_container_with_cgroup_v1_finds_its_limit_at_the_root_and_may_exceed_it_with_swap(tmp_path):
    files = {
        "proc/self/cgroup": "5:cpu:/x\nnonsense\n4:memory:/docker/abc\n",
        "proc/meminfo": "SwapTotal:  100 kB\nOdd: many kB\n",
        "sys/fs/cgroup/memory/memory.limit_in_bytes": "500\n",
    }
    assert cgroup_limits(tmp_path, files) == [(500, None)]


@pytest.mark.parametrize(
    ("kind", "limit_mib", "quota_mib"),
    [(resource.RLIMIT_DATA, 400, 75), (resource.RLIMIT_DATA, 128, 16), (resource.RLIMIT_AS, 1200, 375)],
)
def test_the_default_quota_follows_the_tightest_limit(monkeypatch, caplog, kind, limit_mib, quota_mib):
    limits = {kind: limit_mib * MIB}
    monkeypatch.setattr(resource, "getrlimit", lambda asked: (limits.get(asked, resource.RLIM_INFINITY),) * 2)
    assert memory.quota(0) == quota_mib * MIB
    assert "may run out of memory" not in caplog.text
    assert memory.quota(1 << 30) == 1 << 30
    assert "may run out of memory" in caplog.text


@pytest.mark.linux
async def test_a_limit_that_is_nearly_reached_is_named():
    limits = [memory.Limit(1, "a soft limit", None), memory.Limit(memory.MARGIN_BYTES, "the limit", "VmData")]
    failure = await memory.exhaustion(limits)
    assert failure.code == OUT_OF_MEMORY
    assert "out of memory" in str(failure)
    assert "the limit is 12.6 MB" in str(failure)

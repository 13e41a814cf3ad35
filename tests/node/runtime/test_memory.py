"""The limits on a node's memory, its default quota, and its exit when it reaches one."""

import asyncio
import math
import platform
import resource
import subprocess
import sys
from types import SimpleNamespace

import pytest
from hypothesis import given, settings, strategies as st

from paxoskv.node.runtime import memory
from paxoskv.node.runtime.exits import OUT_OF_MEMORY
from tests.virtual_time import on_virtual_time

MIB = 1 << 20
WITH_SWAP = "RssAnon+VmSwap"


def cgroup_limits(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    found = [(limit.size_bytes, limit.field) for limit in memory.limits(root) if "cgroup" in limit.name]
    return sorted(found, key=lambda limit: limit[0])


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


UNLIMITED = "9223372036854771712\n"
LAYOUTS = {
    "a limit on a hidden parent": {
        "proc/self/cgroup": "9:memory:/task/container\n",
        "proc/self/mountinfo": "1 0 0:5 /task/container /sys/fs/cgroup/memory ro shared:9 - cgroup cgroup rw,memory\n",
        "sys/fs/cgroup/memory/memory.limit_in_bytes": UNLIMITED,
        "sys/fs/cgroup/memory/memory.stat": "rss 0\nhierarchical_memory_limit 2048\n",
    },
    "LXC": {
        "proc/self/cgroup": "0::/\n",
        "proc/meminfo": "MemTotal: 2 kB\n",
        "sys/fs/cgroup/memory.max": "max\n",
    },
    "a group inside a container without a namespace": {
        "proc/self/cgroup": "0::/box/service\n",
        "proc/self/mountinfo": "1 0 0:5 /box /sys/fs/cgroup rw - cgroup2 none rw\n",
        "sys/fs/cgroup/service/memory.max": "2048\n",
        "sys/fs/cgroup/box/memory.max": "1\n",
    },
    "controllers that are mounted together, in another place": {
        "proc/self/cgroup": "3:cpu,memory:/a:b\n0::/other\n",
        "proc/self/mountinfo": "1 0 0:5 / /my\\040groups rw - cgroup cgroup rw,cpu,memory\n",
        "my groups/a:b/memory.limit_in_bytes": "2048\n",
    },
    "a process outside its namespace": {
        "proc/self/cgroup": "0::/../elsewhere\n",
        "sys/fs/cgroup/memory.max": "2048\n",
        "sys/fs/elsewhere/memory.max": "1\n",
    },
    "a machine with swap that the group may not use": {
        "proc/self/cgroup": "0::/pod/one\n",
        "proc/meminfo": "SwapTotal: 100 kB\n",
        "sys/fs/cgroup/pod/memory.swap.max": "0\n",
        "sys/fs/cgroup/pod/one/memory.max": "2048\n",
    },
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_limit_is_found_wherever_a_runtime_puts_it(tmp_path, layout):
    cgroup_limits(tmp_path, LAYOUTS[layout])
    least = min(memory.limits(tmp_path), key=lambda limit: limit.size_bytes)
    assert (least.size_bytes, least.field) == (2048, "RssAnon")


WORDS = st.sampled_from(["0", "7", "²", ":", " ", " - ", "\n", "/", "..", "\0", "\\0", "memory", "cgroup", "cgroup2"])


@settings(max_examples=50)
@given(texts=st.lists(st.lists(WORDS, max_size=20).map("".join), min_size=3, max_size=3))
def test_no_garbage_in_the_files_of_the_kernel_stops_a_node(tmp_path_factory, texts):
    names = ("proc/self/cgroup", "proc/self/mountinfo", "sys/fs/cgroup/memory.max")
    found = cgroup_limits(tmp_path_factory.mktemp("root"), dict(zip(names, texts, strict=True)))
    assert all(str(size) in texts[2] for size, _ in found)


@pytest.mark.parametrize(
    ("kind", "limit_mib", "quota_mib"),
    [(resource.RLIMIT_DATA, 400, 75), (resource.RLIMIT_DATA, 128, 16), (resource.RLIMIT_AS, 1200, 375)],
)
def test_the_default_quota_follows_the_tightest_limit(monkeypatch, caplog, kind, limit_mib, quota_mib):
    limits = {kind: limit_mib * MIB}
    monkeypatch.setattr(resource, "getrlimit", lambda asked: (limits.get(asked, resource.RLIM_INFINITY),) * 2)
    assert memory.quota(0) == quota_mib * MIB
    assert "may run out of memory" not in caplog.text
    assert memory.quota(1 << 30) == quota_mib * MIB
    assert "may run out of memory" in caplog.text
    assert (caplog.records[-1].configured_bytes, caplog.records[-1].safe_bytes) == (1 << 30, quota_mib * MIB)


@pytest.mark.linux
async def test_a_limit_that_is_nearly_reached_is_named():
    limits = [memory.Limit(1, "a soft limit", None), memory.Limit(memory.MARGIN_BYTES, "the limit", "VmData")]
    failure = await memory.exhaustion(limits)
    assert failure.code == OUT_OF_MEMORY
    assert "out of memory" in str(failure)
    assert "the limit is 12.6 MB" in str(failure)


def test_a_gauge_keeps_a_tenth_and_a_margin_of_each_limit_that_ends_the_process(monkeypatch):
    monkeypatch.setattr(memory, "sizes", lambda file: {"RssAnon": 100 * MIB, "VmData": 1500 * MIB})
    soft = memory.Limit(400 * MIB, "soft", None)
    resident, data = memory.Limit(1000 * MIB, "resident", "RssAnon"), memory.Limit(2000 * MIB, "data", "VmData")
    gauges = [memory.Gauge(limits) for limits in ([soft], [soft, resident], [resident, data])]
    assert [gauge.spare_bytes() + memory.MARGIN_BYTES for gauge in gauges] == [math.inf, 800 * MIB, 300 * MIB]
    assert [gauge.safe_quota_bytes for gauge in gauges] == [75 * MIB, 75 * MIB, 300 * MIB]
    assert [limit.is_shared for limit in (soft, resident, data)] == [True, True, False]


def test_free_pages_are_given_back_before_memory_counts_as_short_but_not_at_every_check(monkeypatch):
    used, clock = {"RssAnon": 900 * MIB - memory.MARGIN_BYTES}, SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(memory, "sizes", lambda file: used)
    monkeypatch.setattr(memory, "time", clock)
    monkeypatch.setattr(memory.Gauge, "_give_back", lambda self: used.update(RssAnon=used["RssAnon"] - 1))
    gauge = memory.Gauge([memory.Limit(1000 * MIB, "resident", "RssAnon")])
    assert [gauge.spare_bytes(), gauge.spare_bytes(wanted_bytes=5)] == [1, 1]
    clock.monotonic = lambda: memory.GIVE_BACK_S
    assert [gauge.spare_bytes(), gauge.spare_bytes(wanted_bytes=5)] == [1, 2]


PEAK = """
import resource
from paxoskv.node.runtime import memory

resource.setrlimit(resource.RLIMIT_DATA, (300 << 20, 300 << 20))
memory.tune_heap()
gauge, buffers = memory.Gauge(memory.limits()), []
while gauge.spare_bytes() > 0:
    buffers += [bytes(100_000) for _ in range(10)]
survivor = bytes(1_400_000)
buffers.clear()
print(gauge.spare_bytes())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs the heap of glibc")
def test_a_peak_of_buffers_does_not_use_up_a_resource_limit_for_good():
    assert int(subprocess.check_output([sys.executable, "-c", PEAK])) > 80 * MIB


@pytest.mark.parametrize("idle_s", [0, 7.7])
@on_virtual_time
async def test_a_process_that_grows_at_the_highest_rate_is_stopped_before_its_limit(monkeypatch, idle_s):
    def used_bytes():
        return max(0, clock() - began_s) * memory.GROWTH_BYTES_PER_S * 0.99

    clock = asyncio.get_running_loop().time
    began_s = clock() + idle_s
    monkeypatch.setattr(memory, "sizes", lambda file: {"VmData": used_bytes()})
    await memory.exhaustion([memory.Limit(5000 * MIB, "near", "VmData"), memory.Limit(1 << 40, "far", "VmData")])
    assert 0 < 5000 * MIB - used_bytes() < memory.MARGIN_BYTES


def test_with_swap_only_a_limit_that_includes_it_ends_the_process(tmp_path):
    files = {
        "proc/self/cgroup": "4:memory:/\n0::/\n",
        "proc/meminfo": "SwapTotal: 100 kB\n",
        "sys/fs/cgroup/memory.max": "100\n",
        "sys/fs/cgroup/memory/memory.stat": "hierarchical_memory_limit 200\nhierarchical_memsw_limit 300\n",
    }
    assert cgroup_limits(tmp_path, files) == [(100, None), (200, None), (300, WITH_SWAP)]
    assert memory.limits(tmp_path)[0].field is None


def with_swap(version, allowed_mib, machine_mib):
    """Return the files of a container of 512 MiB. allowed_mib: its swap, or None for no limit."""
    files = {"proc/meminfo": f"SwapTotal: {machine_mib << 10} kB\n"}
    if version == 1:
        both = UNLIMITED if allowed_mib is None else (512 + allowed_mib) * MIB
        stat = f"hierarchical_memory_limit {512 * MIB}\nhierarchical_memsw_limit {both}"
        return files | {"proc/self/cgroup": "4:memory:/\n", "sys/fs/cgroup/memory/memory.stat": stat}
    return files | {
        "proc/self/cgroup": "0::/pod/one\n",
        "sys/fs/cgroup/pod/memory.swap.max": "max" if allowed_mib is None else str(allowed_mib * MIB),
        "sys/fs/cgroup/pod/one/memory.swap.max": "max" if allowed_mib is None else str(2 * allowed_mib * MIB),
        "sys/fs/cgroup/pod/one/memory.max": str(512 * MIB),
    }


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    ("allowed_mib", "machine_mib", "fatal_mib"),
    [(512, 2000, 1024), (512, 100, 612), (512, 0, 512), (0, 2000, 512), (None, 0, 512), (None, 2000, None)],
)
def test_a_container_may_use_its_memory_and_the_swap_that_it_can_get(
    tmp_path, monkeypatch, version, allowed_mib, machine_mib, fatal_mib
):
    cgroup_limits(tmp_path, with_swap(version, allowed_mib, machine_mib))
    gauge = memory.Gauge([limit for limit in memory.limits(tmp_path) if "cgroup" in limit.name])
    swapped_bytes = 50 * MIB if fatal_mib != 512 else 0
    monkeypatch.setattr(memory, "sizes", lambda file: {"RssAnon": 300 * MIB - swapped_bytes, "VmSwap": swapped_bytes})
    expected = math.inf if fatal_mib is None else (0.9 * fatal_mib - 300) * MIB - memory.MARGIN_BYTES
    assert gauge.spare_bytes() == pytest.approx(expected, abs=1)
    assert (gauge.safe_quota_bytes, gauge.limits_resident) == (memory.safe_quota(512 * MIB), True)


@on_virtual_time
async def test_a_node_that_swaps_exits_only_just_before_it_would_be_killed(tmp_path, monkeypatch):
    cgroup_limits(tmp_path, with_swap(2, 512, 2000))
    used, found = {"RssAnon": 510 * MIB, "VmSwap": 500 * MIB}, memory.limits(tmp_path)
    monkeypatch.setattr(memory, "sizes", lambda file: used)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(memory.exhaustion(found), 5)
    used["VmSwap"] += 4 * MIB
    failure = await memory.exhaustion(found)
    assert failure.code == OUT_OF_MEMORY
    assert "the limit of the cgroup (memory and swap) is 1,07" in str(failure)


@pytest.mark.parametrize("allowed_mib", [512, None])
@pytest.mark.parametrize(
    ("version", "of_group", "of_machine", "swaps"),
    [(1, 0, 60, False), (1, 60, 0, True), (1, None, 0, False), (2, None, 0, False), (2, None, 1, True)],
)
def test_a_container_has_no_swap_at_a_swappiness_of_0(tmp_path, version, of_group, of_machine, swaps, allowed_mib):
    expected = cgroup_limits(tmp_path, with_swap(version, allowed_mib, 2000 if swaps else 0))
    files = with_swap(version, allowed_mib, 2000) | {"proc/sys/vm/swappiness": f"{of_machine}\n"}
    if of_group is not None:
        files["sys/fs/cgroup/memory/memory.swappiness"] = f"{of_group}\n"
    assert cgroup_limits(tmp_path, files) == expected
    assert memory.limits(tmp_path)[0].field is None, "the machine still swaps when its own memory runs out"

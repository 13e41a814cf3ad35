"""`import --from-etcd`, from a paxoskv cluster and, where it is installed, from a real etcd."""

import asyncio
import json
import os
import shutil
import signal
import ssl
import sys
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from random import Random
from subprocess import PIPE, Popen

import pytest

import paxoskv
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.migration.from_etcd.etcd_reader import Source
from paxoskv.cli.migration.from_etcd.mirror import Mirror
from paxoskv.client.arguments import parse_endpoints
from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.client import log_in
from paxoskv.grpc.protobuf import MASK_64
from paxoskv.grpc.status import RpcError
from scripts.etcd.servers import etcd_cluster
from tests.certificates import Certificates
from tests.cluster.clusters import Cluster
from tests.etcd.conftest import Etcd, dial
from tests.support import eventually, pause
from tests.web.nodes import config_in, running

pytestmark = pytest.mark.cluster
REAL = pytest.param("etcd", marks=pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed"))


@pytest.fixture(params=["paxoskv", REAL])
async def start_etcd(request, tmp_path_factory, ports):
    """Starts the source. Returns a client of its last member, with the `addresses` and `pids` of all."""

    async def start(count=1):
        directory = tmp_path_factory.mktemp("source")
        if request.param == "etcd":
            taken = ports.take(2 * count)
            source = await asyncio.to_thread(stack.enter_context, etcd_cluster(directory, "etcd", count, taken))
            http, pids = taken[:count], source.pids
        else:
            # A leader steps down for a slow sync, and calls of etcd's API do not retry. One node needs no election.
            flags = ("--election-timeout-s", "60") if count == 1 else ()
            cluster, http = Cluster(directory, ports, count, flags), ports.take(count)
            for node, port in zip(cluster, http, strict=True):
                node.flags += ["--listen-http", f"127.0.0.1:{port}"]
            await stack.enter_async_context(cluster)
            pids = [node.process.pid for node in cluster]
        etcd = Etcd(await stack.enter_async_context(await dial(f"127.0.0.1:{http[-1]}")))
        etcd.addresses = ",".join(f"http://127.0.0.1:{port}" for port in http)
        etcd.pids = pids
        stack.callback(lambda: [os.kill(pid, signal.SIGCONT) for pid in etcd.pids])
        return etcd

    async with AsyncExitStack() as stack:
        yield start


@pytest.fixture
async def target(tmp_path, ports):
    config = config_in(tmp_path, ports)
    async with running(config):
        yield config


@pytest.fixture
async def kv(target):
    async with paxoskv.connect(target.listen_client, timeout_s=30) as client:
        yield client


@asynccontextmanager
async def importing(source, endpoints, *flags):
    line = ["-m", "paxoskv", "import", "--from-etcd", source, "--endpoints", endpoints, "-o", "json", *flags]
    process = await asyncio.create_subprocess_exec(sys.executable, *line, stdout=PIPE, stderr=PIPE)
    try:
        async with asyncio.timeout(100):
            yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def result_of(process, code=0):
    out, err = await process.communicate()
    assert process.returncode == code, err
    return json.loads(out)


async def copy(source, target, *flags, code=0):
    async with importing(source, target.listen_client, "--once", *flags) as process:
        return await result_of(process, code)


async def assert_equal(etcd, kv):
    """The same keys, values and leases, and the same order of creation."""
    theirs = sorted((await etcd(methods.RANGE, b"\0", b"\0")).kvs, key=lambda one: one.create_revision)
    ours = sorted([entry async for entry in kv.scan("")], key=lambda entry: entry.created)
    assert [(e.key, e.value, e.lease) for e in ours] == [(e.key, e.value, e.lease & MASK_64) for e in theirs]
    assert await leases_of(kv) == {lease.ID & MASK_64 for lease in (await etcd(methods.LEASES)).leases}


async def leases_of(kv):
    return {lease.id async for lease in kv.leases()}


@pytest.mark.parametrize("start_etcd", ["paxoskv"], indirect=True)
async def test_the_revision_ends_above_that_of_etcd(start_etcd, target, kv):
    etcd = await start_etcd()
    last = max(await asyncio.gather(*(etcd.put(b"k") for _ in range(300))))
    await copy(etcd.addresses, target, "--keep-revision")
    assert (await kv.sync()).revision < last
    await copy(etcd.addresses, target)
    assert [entry.modified > last async for entry in kv.scan("")] == [True]
    assert (await kv.sync()).revision >= 2 * last, "it jumps"
    async with await dial(target.http_address) as channel:
        with Etcd(channel).watch(b"k", start_revision=last + 1) as stream:
            await stream.receive()
            assert (await stream.receive()).compact_revision > last


async def test_an_empty_etcd_fails_and_deletes_nothing_unless_it_is_allowed(start_etcd, target, kv):
    etcd = await start_etcd()
    await kv.put("ours", "1")
    for flags in ("--once",), ("--delete",):
        async with importing(etcd.addresses, target.listen_client, *flags) as process:
            assert (await result_of(process, 1))["code"] == "empty_input"
    assert await kv.get("ours")
    await copy(etcd.addresses, target, "--delete", "--allow-empty")
    assert not await kv.get("ours")


async def test_a_copy_and_what_running_it_again_does(start_etcd, target, kv):
    etcd = await start_etcd()
    assert (await copy(etcd.addresses, target, "--allow-empty"))["keys"] == 0
    leases = [0, await etcd.grant(), await etcd.grant(lease=-5)]
    await etcd.grant(lease=77)
    await asyncio.gather(*(etcd.put(Random(n).randbytes(4), b"v" * n, lease=leases[n % 3]) for n in range(300)))
    for key in (b"z", b"y", b"\0", b"x"):
        await etcd.put(key, bytes(1_500_000) if key == b"x" else b"")
    expected = {"etcd_revision": 305, "keys": 304, "leases": 3, "writes": 304, "foreign_keys": 0}
    assert await copy(etcd.addresses, target) == expected
    await assert_equal(etcd, kv)
    async with await dial(target.http_address) as channel:
        assert (await Etcd(channel)(methods.KEEP_ALIVE, -5)).TTL == 600
    assert await copy(etcd.addresses, target) == expected | {"writes": 0}

    await kv.delete("y")
    await kv.put("z", "newer")
    before = await kv.put("ours", "")
    assert (await copy(etcd.addresses, target, code=1))["code"] == "keys_differ"
    assert (await kv.sync()).revision == before.revision
    assert (await copy(etcd.addresses, target, "--overwrite"))["foreign_keys"] == 1
    await copy(etcd.addresses, target, "--delete")
    await assert_equal(etcd, kv)


async def test_changes_and_leases_are_followed(start_etcd, target, kv):
    etcd, view = await start_etcd(), kv.scoped("etcd/")
    await kv.put("outside", "")
    await etcd.put(b"held", lease=await etcd.grant(lease=5))
    async with importing(etcd.addresses, target.listen_client, "--prefix", "etcd/", "--delete") as process:
        await process.stderr.readuntil(b"following")
        await kv.revoke(5)
        await etcd.put(b"held too", lease=5)
        await process.stderr.readuntil(b"following")

        await etcd.put(b"short", lease=await etcd.grant(3, 6))
        first = await eventually(lambda: view.get("short"))
        await etcd.put(b"hourglass", lease=await etcd.grant(4))
        await eventually(lambda: view.get("hourglass"))
        while await view.get("hourglass"):
            await etcd(methods.KEEP_ALIVE, 6)
            await asyncio.sleep(0.2)
        assert (await view.get("short")).entry == first.entry

        pause(process.pid)
        await etcd(methods.REVOKE, 6)
        await etcd.grant(lease=7)
        await asyncio.gather(*(etcd.put(b"%d" % number, lease=7) for number in range(200)))
        await etcd(methods.TXN, success=[m.RequestOp(None, m.PutRequest(key)) for key in (b"0", b"1", b"held")])
        for lease in (5, 7):
            await etcd(methods.REVOKE, lease)
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGCONT)
        assert (await result_of(process))["keys"] == 3
    await assert_equal(etcd, view)
    assert len({(entry.modified, entry.version) async for entry in view.scan("")}) == 1
    assert await kv.get("outside")


async def test_a_silent_member_a_compaction_and_the_loss_of_our_leader(start_etcd, tmp_path, ports):
    etcd, rng = await start_etcd(3), Random(1)

    async def write(count):
        keys = [b"%d" % rng.randrange(50) for _ in range(count)]
        with suppress(RpcError, TimeoutError):  # the source may be electing a leader
            writes = (
                etcd.put(k, rng.randbytes(4)) if rng.random() < 0.7 else etcd(methods.DELETE_RANGE, k) for k in keys
            )
            return await asyncio.wait_for(asyncio.gather(*writes), 2)

    await write(50)
    async with Cluster(tmp_path, ports, 3) as cluster, cluster.connect() as kv:
        await kv.put("ours", "")
        async with importing(etcd.addresses, cluster.endpoints, "--timeout", "2") as process:
            await process.stderr.readuntil(b"following")
            for pid in (process.pid, etcd.pids[0]):
                pause(pid)
            await eventually(lambda: write(50), 60)
            await etcd(methods.COMPACT, await etcd.put(b"last"))
            process.send_signal(signal.SIGCONT)
            await process.stderr.readuntil(b"compacted")
            await process.stderr.readuntil(b"following")
            leader = await cluster.leader()
            await write(500)
            leader.kill()
            await eventually(lambda: write(50), 60)
            process.send_signal(signal.SIGTERM)
            assert (await result_of(process))["foreign_keys"] == 1
        assert await kv.delete("ours")
        await assert_equal(etcd, kv)


async def test_an_import_that_cannot_catch_up_fails(start_etcd, target):
    etcd = await start_etcd()
    await etcd.put(b"a")
    async with importing(etcd.addresses, target.listen_client, "--timeout", "3") as process:
        await process.stderr.readuntil(b"following")
        pause(etcd.pids[0])
        process.send_signal(signal.SIGINT)
        assert "not complete" in (await result_of(process, 3))["error"]


async def test_a_cluster_does_not_import_itself_nor_from_a_port_without_etcd(target, ports):
    assert "same cluster" in (await copy(target.http_address, target, code=2))["error"]
    for address in (target.listen_client, f"127.0.0.1:{ports.take(1)[0]}"):
        assert address in (await copy(address, target, code=3))["error"]


@pytest.mark.parametrize("kind", ["paxoskv", REAL])
async def test_tls_and_a_password(kind, target, tmp_path_factory, ports, monkeypatch):
    directory = tmp_path_factory.mktemp("source")
    files = Certificates(directory)
    ca, node, own = files.good / "ca.pem", files.pair("node-1"), files.pair("client-ana")
    config = replace(config_in(directory, ports), **files.settings(1))
    url, context = f"https://{config.http_address}", ssl.create_default_context(cafile=ca)
    context.load_cert_chain(*own.values())

    async def dialled():
        with suppress(OSError):
            return await dial(config.http_address, context)

    async with AsyncExitStack() as stack:
        if kind == "paxoskv":
            await stack.enter_async_context(running(config, ssl=files.client()))
        else:
            peer = f"http://{config.cluster[1]}"
            line = ["etcd", "--listen-client-urls", url, "--advertise-client-urls", url, "--trusted-ca-file", ca]
            line += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster"]
            line += [f"default={peer}", "--cert-file", node["cert"], "--key-file", node["key"]]
            stack.callback(stack.enter_context(await asyncio.to_thread(Popen, line, cwd=directory)).kill)
        etcd = Etcd(await stack.enter_async_context(await eventually(dialled, 30)))
        await etcd.put(b"secret")
        await etcd(methods.USER_ADD, "root", "open sesame", m.UserAddOptions())
        await etcd(methods.USER_GRANT, "root", "root")
        await etcd(methods.AUTH_ENABLE)
        tls = ["--etcd-ca", ca, "--etcd-cert", own["cert"], "--etcd-key", own["key"]]
        assert "certificate" in (await copy(url, target, code=3))["error"]
        assert "--etcd-user" in (await copy(url, target, *tls, code=77))["error"]
        monkeypatch.setenv("ETCDCTL_PASSWORD", "open sesame\n")
        refused = await copy(url, target, *tls, "--etcd-user", "root", "--timeout", "30", code=77)
        assert "ends with a line break" in refused["error"]
        monkeypatch.setenv("ETCDCTL_PASSWORD", "open sesame")
        refused = await copy(url, target, *tls, "--etcd-user", "root:hunter2", "--timeout", "30", code=77)
        assert ("into ETCDCTL_PASSWORD. " in refused["error"], "hunter2" in refused["error"]) == (True, False)
        assert (await copy(url, target, *tls, "--etcd-user", "root", "--timeout", "30"))["keys"] == 1


# One prefix, read by a user who may read nothing else, beside neighbours in both clusters

AS_SHOP = ("--etcd-user", "shop", "--timeout", "30")
SHOP = (*AS_SHOP, "--etcd-prefix", "/shop/")


@pytest.fixture
async def shared_etcd(start_etcd, monkeypatch):
    """The source, as root. The user `shop` may only read /shop/."""
    source = await start_etcd()
    for name in ("root", "shop"):
        await source(methods.USER_ADD, name, "secret", m.UserAddOptions())
        await source(methods.ROLE_ADD, name)
        await source(methods.USER_GRANT, name, name)
    await source(methods.ROLE_GRANT, "shop", m.Permission(m.PermissionType.READ, b"/shop/", b"/shop0"))
    await source(methods.AUTH_ENABLE)
    await log_in(source.channel, "root", "secret")
    monkeypatch.setenv("ETCDCTL_PASSWORD", "secret")
    return source


@asynccontextmanager
async def following(etcd, target, *flags):
    async with importing(etcd.addresses, target.listen_client, *SHOP, *flags) as process:
        await process.stderr.readuntil(b"following")
        yield process


async def stored(kv):
    return {entry.key: (entry.value, entry.lease) async for entry in kv.scan("")}


async def test_only_the_prefix_and_its_leases_are_copied_and_compared(shared_etcd, target, kv):
    etcd = shared_etcd
    await etcd.grant(lease=3)
    await etcd.put(b"/shop", lease=await etcd.grant(lease=4))
    await etcd.put(b"/shop/", lease=await etcd.grant(lease=5))
    await etcd.put(b"/shop/\xff")
    last = await etcd.put(b"/shop0")
    beside = dict.fromkeys((b"/shop/old", b"new/shop", b"new/shop0"), (b"ours", 0))
    for key in (*beside, b"new/shop/old"):
        await kv.put(key, "ours")

    refused = await copy(etcd.addresses, target, *AS_SHOP, "--etcd-prefix", "/shop", code=77)
    assert "the keys that begin with '/shop'" in refused["error"]
    result = await copy(etcd.addresses, target, *SHOP, "--prefix", "new", "--delete")
    assert result == {"etcd_revision": last, "keys": 2, "leases": 1, "writes": 3, "foreign_keys": 0}
    assert await stored(kv) == beside | {b"new/shop/": (b"v", 5), b"new/shop/\xff": (b"v", 0)}
    assert await leases_of(kv) == {5}
    assert (await kv.get(b"new/shop/")).entry.modified > last


async def test_it_follows_and_ends_while_a_neighbour_writes_and_compacts(shared_etcd, target, kv):
    etcd = shared_etcd

    async def disturb():
        while True:
            if (revision := await etcd.put(b"/other/key")) % 20 == 0:
                await etcd(methods.COMPACT, revision)
            await asyncio.sleep(0.02)

    await etcd.put(b"/shop/old")
    async with asyncio.TaskGroup() as tasks:
        neighbour = tasks.create_task(disturb())
        async with following(etcd, target) as process:
            await etcd.put(b"/shop/first")
            await eventually(lambda: kv.get("/shop/first"), 60)
            await etcd(methods.DELETE_RANGE, b"/shop/old")
            last = await etcd.put(b"/shop/last")
            process.send_signal(signal.SIGINT)
            assert (await result_of(process))["etcd_revision"] >= last
        neighbour.cancel()
    assert await stored(kv) == {b"/shop/first": (b"v", 0), b"/shop/last": (b"v", 0)}


async def test_a_lease_that_ends_in_etcd_is_revoked_only_if_nobody_shares_it(shared_etcd, target, kv):
    etcd = shared_etcd
    unshared, shared, moved, reassigned = leases = (5, 6, 7, 8)
    for lease in leases:
        await etcd.put(b"/shop/%d" % lease, lease=await etcd.grant(lease=lease))
    await kv.grant(600, id=moved, shared=True)
    async with following(etcd, target, "--prefix", "new") as process:
        await kv.put("new/other", "ours", lease=shared)
        await etcd(methods.REVOKE, unshared)

        async def is_revoked():
            return unshared not in await leases_of(kv)

        await eventually(is_revoked, 60)
        pause(process.pid)
        await etcd.put(b"/shop/8", lease=await etcd.grant(lease=9))
        for lease in (shared, moved, reassigned):
            await etcd(methods.REVOKE, lease)
        await etcd.put(b"/other/last")
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGCONT)
        assert (await result_of(process))["leases"] == 1
    assert await stored(kv) == {b"new/other": (b"ours", shared), b"new/shop/8": (b"v", 9)}
    assert await leases_of(kv) == {shared, moved, 9}


async def test_an_import_of_all_keys_spares_a_lease_with_keys_outside_its_prefix(start_etcd, target, kv):
    etcd = await start_etcd()
    await etcd.put(b"theirs", lease=await etcd.grant(lease=5))
    async with importing(etcd.addresses, target.listen_client, "--prefix", "new/") as process:
        await process.stderr.readuntil(b"following")
        await kv.put("outside", "ours", lease=5)
        await etcd(methods.REVOKE, 5)
        process.send_signal(signal.SIGINT)
        await result_of(process)
    assert await stored(kv) == {b"outside": (b"ours", 5)}


async def test_the_last_changes_of_a_prefix_are_awaited_however_late_they_arrive(start_etcd, kv):
    etcd = await start_etcd()
    first, second = b"/shop/first", b"/shop/second"
    put, delete = m.RequestOp(None, m.PutRequest(second)), m.RequestOp(None, None, m.DeleteRangeRequest(first))

    class LateSource(Source):
        async def changes(self, after, goal, wait_s=None):
            return {} if wait_s else await super().changes(after, goal)

    async def keys_after(*steps):
        await etcd(methods.DELETE_RANGE, second)
        await etcd.put(first)
        source = LateSource(parse_endpoints(etcd.addresses.removeprefix("http://")), None, None, 30, print, b"/shop/")
        mirror, is_following = Mirror(source, kv, True, True, ProgressLine()), asyncio.Event()
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            tasks.create_task(mirror.run(is_following.set))
            await is_following.wait()
            for step in steps:
                await etcd(methods.TXN, success=[step])
            await etcd.put(b"/other/last")
            mirror.stop()
        return list(await stored(kv))

    assert await keys_after(put) == [first, second]
    assert await keys_after(delete) == []
    assert await keys_after(delete, put) == [second], "the number of keys is the same"


@pytest.mark.parametrize("start_etcd", ["paxoskv"], indirect=True)
async def test_raising_the_revision_ends_the_watches_of_other_keys(start_etcd, target, kv):
    etcd = await start_etcd()
    async with kv.watch("ours") as watch:
        await copy(etcd.addresses, target, "--etcd-prefix", "/shop/", "--allow-empty")
        await kv.put("ours", "")
        with pytest.raises(paxoskv.Compacted):
            await anext(aiter(watch))

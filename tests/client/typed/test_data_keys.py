"""An empty key that is named after its lease is hidden as a lock of etcd's clients only if it cannot be decoded."""

import asyncio
import dataclasses
import pickle
import threading
from itertools import islice, takewhile

import pytest

from paxoskv import JSON, InvalidValue, aio, sync

pytestmark = pytest.mark.core

SMALL, LARGE = 7, 0x694D7C0FFEE
EMPTY = [b"w/694d7c0ffee", b"w/7"]


class Text:
    """A codec for text that notes its threads."""

    def __init__(self):
        self.threads = set()

    def encode(self, value):
        return value.encode()

    def decode(self, data):
        self.threads.add(threading.current_thread())
        return data.decode()


class Pickle:
    encode, decode = staticmethod(pickle.dumps), staticmethod(pickle.loads)


def with_asyncio(endpoint, codec):
    async def scan(transaction):
        return await transaction.scan("w/")

    async def read():
        async with aio.connect(endpoint, timeout_s=60) as kv, aio.Cache(view := kv.typed(codec), "w/") as cache:
            changes = cache.changes()
            async with view.watch("w/") as first, view.watch("w/") as second:
                await kv.put("w/.lock/7", "", lease=await kv.grant(600, id=SMALL))
                await kv.put(EMPTY[0], "", lease=await kv.grant(600, id=LARGE))
                await kv.put(EMPTY[1], "", lease=SMALL)
                await view.put("w/last", "value")
                keys = [key async for key, _ in view.scan("w/")]
                streams = [[(await step()).key for _ in keys] for step in (first.__anext__, second.next)]
                streams.append([(await anext(changes)).key for _ in keys])
            assert len(cache) == len(cache.values()) == len(keys)
            return [keys, [*await view.transact(scan)], *streams, sorted(cache), sorted(dict(cache.items()))]

    return asyncio.run(read())


def with_blocking(endpoint, codec):
    with sync.connect(endpoint, timeout_s=60) as kv, sync.Cache(view := kv.typed(codec), "w/") as cache:
        changes = cache.changes()
        with view.watch("w/") as first, view.watch("w/") as second:
            kv.put("w/.lock/7", "", lease=kv.grant(600, id=SMALL))
            kv.put(EMPTY[0], "", lease=kv.grant(600, id=LARGE))
            kv.put(EMPTY[1], "", lease=SMALL)
            view.put("w/last", "value")
            keys = [key for key, _ in view.scan("w/")]
            sources = (first, iter(second.next, None), changes)
            streams = [[event.key for event in islice(source, len(keys))] for source in sources]
        assert len(cache) == len(cache.values()) == len(keys)
        scanned = view.transact(lambda transaction: transaction.scan("w/"))
        return [keys, [*scanned], *streams, sorted(cache), sorted(dict(cache.items()))]


@pytest.mark.real_time
@pytest.mark.parametrize("read", [with_asyncio, with_blocking])
async def test_scans_watches_and_caches_show_it_if_the_codec_decodes_it_on_the_callers_thread(node, read):
    codec = Text()
    found, thread = await asyncio.to_thread(lambda: (read(node.endpoint, codec), threading.current_thread()))
    assert found == [[*EMPTY, b"w/last"]] * 7
    assert codec.threads == {thread}


@pytest.mark.real_time
@pytest.mark.parametrize("read", [with_asyncio, with_blocking])
@pytest.mark.parametrize("codec", [JSON, str, Pickle()])
async def test_they_hide_it_if_the_codec_cannot(node, read, codec):
    assert await asyncio.to_thread(read, node.endpoint, codec) == [[b"w/last"]] * 7


@pytest.mark.parametrize(("key", "value"), [("w/8", ""), ("w/7", "{")])
async def test_any_other_unreadable_value_raises(kv, key, value):
    await kv.put(key, value, lease=await kv.grant(600, id=SMALL))
    with pytest.raises(InvalidValue, match=key):
        await anext(kv.typed(JSON).scan("w/"))


@pytest.mark.real_time
async def test_the_deletion_of_a_hidden_key_is_hidden_and_that_of_a_shown_one_is_shown(node):
    def use():
        with sync.connect(node.endpoint, timeout_s=60) as kv:
            view, leases = kv.typed(JSON), [kv.grant(600, id=number) for number in range(1, 5)]
            kv.put("w/1", "", lease=1)
            kv.put("w/2", "1", lease=2)
            with sync.Cache(view, "w/") as cache, view.watch("w/") as plain, view.watch("w/", previous=True) as full:
                sources = (cache.changes(), full, plain)
                kv.put("w/3", "", lease=3)
                kv.put("w/4", "1", lease=4)
                kv.put("w/4", "", lease=4)
                for lease in leases:
                    kv.revoke(lease)
                view.put("w/last", 1)
                streams = (takewhile(lambda event: event.key != b"w/last", source) for source in sources)
                return [[event.key for event in stream if event.value is None] for stream in streams]

    assert await asyncio.to_thread(use) == [[b"w/2", b"w/4"], [b"w/2", b"w/4"], [b"w/1", b"w/2", b"w/4"]]


async def test_hidden_changes_do_not_prolong_the_timeout_of_a_watch(kv):
    async def lock_often():
        for _ in range(10):
            await asyncio.sleep(1)
            await kv.put("w/7", "", lease=SMALL)
        await kv.put("w/late", "1")

    await kv.grant(600, id=SMALL)
    async with kv.typed(JSON).watch("w/") as watch, asyncio.TaskGroup() as tasks:
        tasks.create_task(lock_often())
        with pytest.raises(TimeoutError, match="no change came within 5 s"):
            await watch.next(5)
        assert (await watch.next(60)).key == b"w/late"


async def test_settings_take_it_for_a_setting_if_its_lease_is_small_and_its_field_takes_text(kv, caplog):
    @dataclasses.dataclass
    class Config:
        labels: dict[str, str] = dataclasses.field(default_factory=dict)
        limits: dict[str, int] = dataclasses.field(default_factory=dict)

    for lease in SMALL, LARGE:
        keys = {f"web/{name}/{lease:x}": "" for name in ("labels", "limits", "migration")}
        await kv.put_many(keys, lease=await kv.grant(600, id=lease))
    async with aio.Settings(kv, "web/", Config) as settings:
        assert (settings.current, settings.error, caplog.messages) == (Config(labels={"7": ""}), None, [])

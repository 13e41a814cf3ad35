"""A closed client has an error of its own, so the code that expects a closed client hides no other RuntimeError."""

from dataclasses import make_dataclass

import pytest

import paxoskv
from paxoskv import ClientClosed, sync

USES = {
    "get": lambda kv: kv.get("k"),
    "put": lambda kv: kv.put("k", "v"),
    "lease": lambda kv: kv.lease(60).__enter__(),
    "watch": lambda kv: kv.watch("k").__enter__(),
    "lock": lambda kv: sync.Lock(kv, "name").acquire(),
    "queue": lambda kv: sync.Queue(kv, "name").put("item"),
}


@pytest.mark.parametrize("use", USES.values(), ids=USES)
def test_a_closed_client_raises_what_no_retry_of_our_errors_catches(node, use):
    with sync.connect(node.endpoint, timeout_s=60) as kv:
        pass
    with pytest.raises(ClientClosed, match="is closed") as raised:
        use(kv)
    assert isinstance(raised.value, RuntimeError)
    assert not isinstance(raised.value, paxoskv.PaxoskvError)


def test_blocking_settings_raise_it_only_if_their_client_is_closed(node):
    with sync.connect(node.endpoint, timeout_s=60) as kv:
        settings = sync.Settings(kv, "app/", make_dataclass("App", [("size", int, 1)])).open()
        settings.close()
        with pytest.raises(RuntimeError, match="the settings object is closed") as raised:
            _ = settings.current
        assert not isinstance(raised.value, ClientClosed)
        settings.open()
    with pytest.raises(ClientClosed) as raised:
        _ = settings.current
    assert isinstance(raised.value, paxoskv.Unavailable)


async def test_the_asyncio_client_and_its_parts_raise_it_too(node):
    async with paxoskv.connect(node.endpoint, timeout_s=60) as kv:
        registration = await paxoskv.Registration(kv, "name", "here").__aenter__()
    for call in (lambda: kv.get("k"), kv.lease(60).__aenter__, lambda: registration.update("there")):
        with pytest.raises(ClientClosed):
            await call()


async def fail(*_, **__):
    raise RuntimeError("a bug")


def test_closing_a_typed_watch_hides_no_bug(node, monkeypatch):
    with (
        sync.connect(node.endpoint, timeout_s=60) as kv,
        kv.typed(int).watch("k") as watch,
        monkeypatch.context() as patch,
    ):
        patch.setattr(paxoskv.TypedWatch, "aclose", fail)
        with pytest.raises(RuntimeError, match="a bug"):
            watch.close()
    watch.close()


def test_stopping_the_jobs_of_a_client_hides_no_bug(node, monkeypatch):
    with sync.connect(node.endpoint, timeout_s=60) as kv, monkeypatch.context() as patch:
        scheduler = sync.Scheduler(kv)
        scheduler.job("name", 3600)(lambda: None)
        scheduler.start()
        patch.setattr("paxoskv.recipes.base.stoppable.Stoppable.stop", fail)
        with pytest.raises(RuntimeError, match="a bug"):
            kv.close()


async def test_a_failed_item_hides_no_bug(node, monkeypatch):
    monkeypatch.setattr("paxoskv.recipes.queue.claims.Claims.end", fail)
    async with paxoskv.connect(node.endpoint, timeout_s=60) as kv:
        await (queue := paxoskv.Queue(kv, "name", retry_delay_s=1)).put("item")
        with pytest.raises(RuntimeError, match="a bug"):
            async with queue.claim():
                raise KeyError

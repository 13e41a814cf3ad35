"""A program that logs in once, holds a lock and watches a key: weeks_clients.py LIBRARY USER PASSWORD TTL ENDPOINT

LIBRARY is aetcd or etcd3gw, and weeks.py describes the input and output. Both libraries know one node and end a watch
when it restarts, with etcd too. Only then does the program watch again. It repeats no call.
"""

import asyncio
import sys

import aetcd  # type: ignore[import-untyped]  # it ships no type hints
import click
import etcd3gw

LIBRARY, USER, PASSWORD, TTL, ENDPOINT = sys.argv[1:]
HOST, _, PORT = ENDPOINT.partition(":")


def expect(what: str, seen: object, expected: object) -> None:
    """Raises: AssertionError."""
    if seen != expected:
        raise AssertionError(f"{what}: expected {expected!r}, saw {seen!r}")


async def with_aetcd() -> None:
    """Use gRPC."""
    async with aetcd.Client(HOST, int(PORT), USER, PASSWORD) as client:
        lock = client.lock(b"aetcd/lock", int(TTL))
        expect("the lock is taken", await lock.acquire(), True)
        revision = (await client.put(b"aetcd/key", b"")).header.revision
        events = aiter(await client.watch(b"aetcd/key", start_revision=revision + 1))
        while restarted := await asyncio.to_thread(sys.stdin.readline):
            if ENDPOINT in restarted.split():
                await client.channel.channel_ready()
                events = aiter(await client.watch(b"aetcd/key", start_revision=revision + 1))
            expect("the renewed TTL", (await lock.refresh()).TTL, int(TTL))
            expect("the lock is held", await lock.is_acquired(), True)
            revision = (await client.put(b"aetcd/key", b"")).header.revision
            expect("the revision of the event", (await anext(events)).kv.mod_revision, revision)
            click.echo("ok")
        expect("the lock is released", await lock.release(), True)


def with_etcd3gw() -> None:
    """Use the JSON gateway. The library has no login, so its users put the token into its session."""
    client = etcd3gw.client(HOST, int(PORT))
    login = client.post(client.get_url("/auth/authenticate"), json={"name": USER, "password": PASSWORD})
    client.session.headers["Authorization"] = login["token"]
    lock = client.lock("etcd3gw", int(TTL))
    expect("the lock is taken", lock.acquire(), True)
    revision = int(login["header"]["revision"])
    events, cancel = client.watch("etcd3gw/key", start_revision=revision + 1)
    try:
        for number, restarted in enumerate(sys.stdin):
            if ENDPOINT in restarted.split():
                cancel()
                events, cancel = client.watch("etcd3gw/key", start_revision=revision + 1)
            expect("the renewed TTL", lock.refresh(), int(TTL))
            expect("the lock is held", lock.is_acquired(), True)
            client.put("etcd3gw/key", str(number))
            changed = next(events)["kv"]
            expect("the value of the event", changed["value"], b"%d" % number)
            revision = int(changed["mod_revision"])
            click.echo("ok")
        expect("the lock is released", lock.release(), True)
    finally:
        cancel()


if LIBRARY == "aetcd":
    asyncio.run(with_aetcd())
else:
    with_etcd3gw()

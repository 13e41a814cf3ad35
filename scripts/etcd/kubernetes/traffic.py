"""Writers and watches that run during a fault, and what must hold afterwards."""

from __future__ import annotations

import json
import re
import secrets
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime
from http.client import HTTPException, HTTPResponse
from typing import NamedTuple

import click

from scripts.cluster import wait_for
from scripts.etcd.kubernetes.api import CONFIG_MAP, EVENT, WIDGET, Api, Kind, Object, expect, versions
from scripts.etcd.kubernetes.control_plane import ControlPlane
from scripts.etcd.kubernetes.store import Period, Store

KINDS = (CONFIG_MAP, EVENT, WIDGET)
BROKEN_CONNECTION = re.compile("error reading from server|connection reset by peer|broken pipe")
READS = ("get", "list", "watch")


class Failure(NamedTuple):
    """A request that failed."""

    period: Period
    is_write: bool
    message: str

    def is_excused(self, kills: list[Period], outages: list[Period]) -> bool:
        """Return whether no store could have served the request.

        etcd's client does not repeat a write whose connection broke, because the write may have been applied.
        """
        was_cut_off = self.is_write and BROKEN_CONNECTION.search(self.message)
        return any(map(self.period.overlaps, outages + kills if was_cut_off else outages))


class Writers:
    """A thread for each API server creates objects, and reads each one at once through another server."""

    def __init__(self, apis: list[Api]) -> None:
        self.label = secrets.token_hex(4)
        self.acknowledged: dict[Kind, dict[str, int]] = {kind: {} for kind in KINDS}
        self.failures: list[Failure] = []
        self._apis = apis
        self._finished = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Write before, during and after the block."""
        with ThreadPoolExecutor() as pool:
            threads = [pool.submit(self._write, api, self._apis[index - 1]) for index, api in enumerate(self._apis)]
            try:
                self.await_writes()
                yield
                self.await_writes()
            finally:
                self._finished.set()
                for thread in threads:
                    thread.result()

    def count(self) -> int:
        """Return the number of acknowledged writes."""
        return sum(map(len, self.acknowledged.values()))

    def await_writes(self) -> None:
        """Wait until so many more writes have succeeded that every node has probably served some."""
        enough = self.count() + 60
        wait_for("more writes", lambda: self.count() >= enough, 120)

    def _write(self, api: Api, other: Api) -> None:
        while not self._finished.wait(0.1):
            for kind in KINDS:
                name, began_s, is_write = secrets.token_hex(8), time.time(), True
                try:
                    written = versions([api.send("POST", kind.path, kind.new(name, self.label))])
                    self.acknowledged[kind].update(written)
                    began_s, is_write = time.time(), False
                    # Unlike a single object, a list comes from the cache, which must prove that it is current.
                    read = other.get(f"{kind.path}?fieldSelector=metadata.name%3D{name}")["items"]
                    expect(f"a new {kind.name} at {other.url}", versions(read), written)
                except OSError as error:
                    self.failures.append(Failure(Period(began_s, time.time()), is_write, str(error)))


class Watch:
    """A watch that is never resumed. Its thread ends with the API server."""

    def __init__(self, api: Api, kind: Kind, label: str) -> None:
        self._api, self._path = api, kind.labelled(label)
        self._events: list[Object] = []
        revision = api.get(self._path)["metadata"]["resourceVersion"]
        response = api.open("GET", f"{self._path}&watch=1&resourceVersion={revision}", timeout_s=None)
        self._thread = threading.Thread(target=self._read, args=[response], daemon=True)
        self._thread.start()

    def check(self) -> None:
        """The watch must be open, and must have reported each stored object once and in order."""
        what = f"the watch of {self._api.url}{self._path}"
        stored = versions(self._api.get(self._path)["items"])
        wait_for(what, lambda: len(self._events) >= len(stored) or not self._thread.is_alive())
        expect(f"other events in {what}", [event for event in self._events if event["type"] != "ADDED"], [])
        expect(f"{what} is open", self._thread.is_alive(), True)
        seen = [int(event["object"]["metadata"]["resourceVersion"]) for event in self._events]
        expect(f"the revisions in {what}", seen, sorted(stored.values()))

    def _read(self, response: HTTPResponse) -> None:
        with response, suppress(OSError, HTTPException):  # `check` reports the end
            for line in response:
                self._events.append(json.loads(line))


@contextmanager
def undisturbed(plane: ControlPlane, store: Store) -> Iterator[Writers]:
    """During the block no write may be lost, no watch end, no cache list again, and no request fail without excuse."""
    writers, fills, began_s = Writers(plane.apis), plane.cache_fills(), time.time()
    watches = [Watch(api, kind, writers.label) for api in plane.apis for kind in KINDS]
    with writers.running():
        yield writers
    plane.check_running()
    for kind, acknowledged in writers.acknowledged.items():
        stored = versions(plane.apis[0].get(kind.labelled(writers.label))["items"])
        expect(f"lost writes of {kind.name}s", acknowledged.items() - stored.items(), set())
    for watch in watches:
        watch.check()
    expect("the API servers report their caches", bool(fills), True)
    expect("the API servers' caches that listed again", fills.items() - plane.cache_fills().items(), set())
    audit = plane.audit()
    expect("the controllers' caches that listed again", repeated_lists(audit, began_s), set())
    failures = writers.failures + failed_requests(audit, began_s)
    unexcused = [failure for failure in failures if not failure.is_excused(store.kills, store.outages)]
    expect("failed requests", unexcused, [])
    click.echo(f"  {writers.count()} writes; {len(failures)} requests failed at a kill or without a quorum")


def failed_requests(audit: list[Object], since_s: float) -> list[Failure]:
    """Return the requests of Kubernetes itself that an API server could not serve. Conflicts are normal."""
    return [
        Failure(_period(record), record["verb"] not in READS, f"{record['requestURI']}: {status}")
        for record in audit
        if (status := record["responseStatus"])["code"] >= 429 and _period(record).end_s >= since_s
    ]


def repeated_lists(audit: list[Object], since_s: float) -> set[tuple[str, str]]:
    """Return the client and path of each cache that was filled both before and after a moment."""
    before: set[tuple[str, str]] = set()
    after: set[tuple[str, str]] = set()
    for record in audit:
        path, _, query = record["requestURI"].partition("?")
        # A cache names a resource version in its list, or asks a watch for the present objects.
        if (record["verb"] == "list" and "resourceVersion=" in query) or "sendInitialEvents=true" in query:
            (before if _period(record).start_s < since_s else after).add((record["userAgent"], path))
    expect("the audit log shows how caches are filled", bool(before), True)
    return before & after


def _period(record: Object) -> Period:
    times = record["requestReceivedTimestamp"], record["stageTimestamp"]
    return Period(*(datetime.fromisoformat(text).timestamp() for text in times))

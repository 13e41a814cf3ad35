"""The blocking queue."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from contextvars import copy_context
from dataclasses import replace
from datetime import datetime
from functools import partial
from itertools import batched

from paxoskv import aio
from paxoskv.client.arguments import Text
from paxoskv.client.calls.partial_writes import reporting
from paxoskv.client.ops import Compare
from paxoskv.client_process import hooks
from paxoskv.client_process.native_threads import start_real_thread, work_starter
from paxoskv.errors import ClientClosed, OutcomeUnknown
from paxoskv.recipes.base.endings import Ending
from paxoskv.recipes.base.running import RunningWork
from paxoskv.recipes.base.stoppable import STOP_S
from paxoskv.recipes.base.work import Work, as_in_own_thread, followed_by
from paxoskv.recipes.queue.batches import BATCH_VALUES_MAX, PutTally, to_values
from paxoskv.recipes.queue.items import Item
from paxoskv.recipes.queue.ready import Ran
from paxoskv.recipes.queue.run import ItemRun, ItemWork, check_item_work
from paxoskv.recipes.queue.worker import Worker
from paxoskv.sync.daemon_thread_exit import staying_awake
from paxoskv.sync.facade import Attribute, Bound, Part, acquiring, blocking, gathering, iterating_pages, leaving, making
from paxoskv.sync.job_threads import KEPT, Kept, LentThread, deferred, in_span, on_main_thread_end, stop_at_exit
from paxoskv.sync.store import Lost, Store, asyncio_store
from paxoskv.sync.tracing import span_of, traced_as
from paxoskv.sync.work_threads import call_in_thread


class Queue(Part[aio.Queue]):
    """The first-in, first-out queue of this `name`. Each item goes to one consumer.

    ttl_s: after this long, the item of a consumer that has died returns. retry_delay_s: how long an item waits after
    its block has raised an exception. max_attempts: after this many failed attempts, an item is parked.
    backoff: the delay doubles with each attempt, up to an hour.
    """

    def __init__(
        self,
        kv: Store,
        name: Text,
        *,
        ttl_s: float = 10.0,
        retry_delay_s: float = 0.0,
        max_attempts: int | None = None,
        backoff: bool = False,
    ) -> None:
        queue = aio.Queue(
            asyncio_store(kv),
            name,
            ttl_s=ttl_s,
            retry_delay_s=retry_delay_s,
            max_attempts=max_attempts,
            backoff=backoff,
        )
        super().__init__(queue, kv)
        self._starts_in_workers = False

    put = blocking(aio.Queue.put)
    putting = blocking(aio.Queue.putting)
    remove = blocking(aio.Queue.remove)
    scheduled = iterating_pages(aio.Queue.scheduled, aio.Queue._scheduled_pages)
    size = blocking(aio.Queue.size)
    claim = making(aio.Queue.claim, lambda claim, queue: Claim(claim, queue))
    items = iterating_pages(aio.Queue.items, aio.Queue._item_pages)
    parked = iterating_pages(aio.Queue.parked, aio.Queue._parked_pages)
    requeue = blocking(aio.Queue.requeue)
    discard = blocking(aio.Queue.discard)
    requeue_parked = blocking(aio.Queue.requeue_parked)
    discard_parked = blocking(aio.Queue.discard_parked)
    clear = blocking(aio.Queue.clear)
    pause = blocking(aio.Queue.pause)
    resume = blocking(aio.Queue.resume)
    _pop = acquiring(aio.Queue._pop, aio.Queue._put_back)

    @traced_as(aio.Queue.put_all)
    def put_all(self, values: Iterable[Text]) -> int:
        """Add any number of values in their order, in batches, and return how many they were. This is not atomic.

        An error says how many of the first values are stored, and how many of the next ones may be.
        """
        parts = batched(
            to_values(values), BATCH_VALUES_MAX, strict=False
        )  # A slow generator must not block the loop's thread.
        with reporting("put_all", tally := PutTally()):
            for part in parts:
                self._running().call(self._aio._put_all(part, tally))
        return tally.written

    def get(self, timeout_s: float | None = None) -> bytes:
        """Remove and return the oldest unclaimed value, waiting for one if necessary. See `paxoskv.Queue.get`."""
        return self._pop(timeout_s).value

    def run_forever(
        self,
        work: Callable[[Item], object],
        *,
        limit: int = 1,
        time_limit_s: float | None = None,
        stop_timeout_s: float = STOP_S,
        after_run: Work | None = None,
        real_thread: bool = False,
    ) -> None:
        """Call `work` with each item, in up to `limit` threads, until SIGTERM, Ctrl-C, `stop` or the client's end.

        See `paxoskv.Queue.run_forever`. An orderly exit of the process stops it too.
        real_thread: under gevent and eventlet, each item gets a real thread instead of a greenlet.
        """
        check_item_work(work, after_run, is_blocking=True)
        item_work = ItemWork(work, self._call_of(work, after_run, real_thread), limit, time_limit_s, stop_timeout_s)
        kept = self._kept(stop_timeout_s, real_thread)
        loop = kept.loop
        started: list[Worker] = []  # An interrupt can come between the start and its answer.
        try:
            with suppress(KeyboardInterrupt):
                loop.call(self._start_in_foreground(item_work, kept, started))
                with hooks.on_sigterm(partial(loop._loop.call_soon_threadsafe, started[0].begin_stop)):
                    loop.call(started[0].stopping.wait())
        finally:
            for worker in started:
                with suppress(ClientClosed, OutcomeUnknown):  # The loop has ended, after the client's own stop.
                    loop.call(worker.end())
        for worker in started:
            worker.check()

    def run_ready(self, work: Callable[[Item], object], *, until: datetime | None = None) -> int:
        """For tests: run the ready items in this thread, and return how many have run. See `paxoskv.Queue.run_ready`.

        The work therefore sees what this thread has not committed to its database, as in a `TestCase` of Django.
        """
        check_item_work(work, None, is_blocking=True)
        asked: list[Work] = []

        async def call(item: Item, running: RunningWork) -> Ending:
            # The context tells the work which run it belongs to. A worker's thread gets such a copy too.
            asked.append(partial(copy_context().run, self._attempt, work, item, running))
            return as_in_own_thread(await lent.call())

        lent: LentThread[Ran] = LentThread(self._aio._kv, lambda: asked.pop()())
        return lent.serve(self._running(), partial(self._aio._run_ready, work, call, until)).result()

    def start(
        self,
        work: Callable[[Item], object],
        *,
        limit: int = 1,
        time_limit_s: float | None = None,
        stop_timeout_s: float = STOP_S,
        after_run: Work | None = None,
        real_thread: bool = False,
    ) -> None:
        """Run the worker of `run_forever` in the background, until `stop`, the client's end or an orderly exit.

        This installs no signal handler, and does nothing if it has started with this work. A forked child runs no
        items until it calls `start`. In uWSGI's master, each of uWSGI's workers runs them.
        """
        check_item_work(work, after_run, is_blocking=True)
        checked = ItemWork(work, self._call_of(work, after_run, real_thread), limit, time_limit_s, stop_timeout_s)

        def start_here() -> None:
            # Whether runs get threads or greenlets depends on the process that starts them.
            item_work = replace(checked, call=self._call_of(work, after_run, real_thread))
            kept = self._kept(stop_timeout_s, real_thread)
            kept.loop.call(self._start_in_background(work, item_work, kept))

        if hooks.is_before_uwsgi_forks():
            self._starts_in_workers = True
            hooks.in_uwsgi_workers(lambda: start_here() if self._starts_in_workers else None)
        else:
            start_here()

    def stop(self, timeout_s: float | None = None) -> bool:
        """End the workers. Wait until their work has ended and is recorded, and say if it has.

        Later calls of `run_forever` return at once, but `start` begins anew.
        timeout_s: by default `stop_timeout_s`. Work that still runs then is told to stop, and its item returns.
        """
        self._starts_in_workers = False
        if deferred(staying_awake()(partial(self.stop, timeout_s))):  # The exit waits for a deferred call.
            return False
        self._aio._is_stopped = True
        return not self._aio._has_workers or self._running().call(self._aio.stop(timeout_s))

    def _call_of(
        self, work: Callable[[Item], object], after_run: Work | None, real_thread: bool
    ) -> Callable[[Item, RunningWork], Awaitable[Ending]]:
        queue, start = self._aio, start_real_thread if real_thread else work_starter()
        return lambda item, running: call_in_thread(
            queue._kv, queue._what, followed_by(partial(self._attempt, work, item, running), after_run), start
        )

    def _attempt(self, work: Callable[[Item], object], item: Item, running: RunningWork) -> object:
        item._of_run("lost").lost = Lost(item.lost, self)
        return in_span(span_of(ItemRun._attempt, self._aio), running, partial(work, item))

    def _kept(self, stop_timeout_s: float, real_thread: bool) -> Kept:
        loop = self._running()
        hooks.before_pools_close(on_main_thread_end)  # This imports modules, which the loop must not do.
        return Kept(loop, stop_timeout_s, self._client_link(), real_thread)

    async def _start_in_foreground(self, item_work: ItemWork, kept: Kept, started: list[Worker]) -> None:
        started.append(_kept_until_ended(self._aio._start_worker(item_work), kept))

    async def _start_in_background(self, work: object, item_work: ItemWork, kept: Kept) -> None:
        self._aio._keep_worker(work, lambda: _kept_until_ended(self._aio._new_worker(item_work), kept))


def _kept_until_ended(worker: Worker, kept: Kept) -> Worker:
    """Let the exit stop a worker. Its work refers to the client, which is therefore not collected meanwhile."""
    stop_at_exit(worker, kept)
    worker.task.add_done_callback(lambda _: KEPT.pop(worker))
    return worker


class Claim(Bound[aio.Claim]):
    """A claimed item. It is removed if the block succeeds, and otherwise returned to the queue."""

    _enter = acquiring(aio.Claim.__aenter__, lambda claim, _: claim._withdraw())
    __exit__ = leaving(aio.Claim.__aexit__)
    finish = gathering(aio.Claim.finish)
    guard = Attribute[Compare](aio.Claim.guard, is_live=True)
    """A comparison for transactions and `guarded`. It is true until the claim is lost (P27)."""
    is_lost = Attribute[bool](aio.Claim.is_lost, is_live=True)
    """Whether the claim may have been lost. This is accurate even right after a pause."""

    def __enter__(self) -> Item:
        self._aio._own.adopt()  # The loop has only a copy of this thread's context.
        return self._enter()

    @property
    def lost(self) -> Lost:
        """Set once the claim is lost, or may be, and when its block ends. Another consumer may then have the item."""
        return Lost(self._aio.lost, self)

    def _leave_closed(self, error: BaseException | None) -> None:
        if error is None and not self._aio._is_finished:
            raise self._aio._not_finished()

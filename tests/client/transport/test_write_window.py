"""A client bounds its open writes (P33). Others wait unsent and in order (P71), and lose no room if they give up."""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from random import Random

import pytest

from paxoskv import Client, Lock, aio
from paxoskv.client.transport.request import Request
from paxoskv.client.transport.request_multiplexer import TIMER_RESOLUTION_S
from paxoskv.client.transport.write_window import Waiting, Window
from paxoskv.errors import OutcomeUnknown, TooLarge, Unavailable
from paxoskv.kv.limits import LARGE_BYTES
from paxoskv.net import in_flight_writes_limit, protocol
from tests.client.fake import FakeNode, apply_and_drop, hold, refuse
from tests.support import eventually

MB = 1_000_000
BALLOT = (1, 1)


def now_s() -> float:
    return asyncio.get_running_loop().time()


class Model:
    """A window, and a cluster that works on one write at a time, for `each_s`, and answers `distance_s` later."""

    def __init__(self, each_s: float, distance_s: float = 0.0, writes_max: int = 1000, room: int = 1000) -> None:
        self.window = Window(writes_max)
        self.each_s, self.distance_s, self._room, self._busy_s = each_s, distance_s, room, 0.0
        self.ballot = BALLOT
        self.sent: list[int] = []
        self.open = self.most_open = self.refusals = 0

    async def write(self, size_bytes: int = MB, timeout_s: float = 3600.0, after_s: float = 0.0) -> str:
        await asyncio.sleep(after_s)
        place, is_answered = self.window.join(size_bytes, now_s() + timeout_s), False
        try:
            if place.sent_s is None:
                await self.window.wait(place)
            self.sent.append(place.number)
            await self._serve(size_bytes)
            is_answered = True
        except Unavailable:
            return "unsent" if now_s() > place.deadline_s - TIMER_RESOLUTION_S else "failed early"
        finally:
            self.window.leave(place, self.ballot if is_answered else None)
        return "done" if now_s() < place.deadline_s else "unknown"

    async def _serve(self, size_bytes: int) -> None:
        request = Request(1, bytes(size_bytes), list, math.inf, is_write=True, outcome=asyncio.Future())
        while self.open == self._room:
            self.refusals += 1
            self.window.on_overloaded(request, 0.1)
            await asyncio.sleep(0.1)
        self.open += 1
        self.most_open = max(self.most_open, self.open)
        self._busy_s = max(self._busy_s, now_s()) + self.each_s
        await asyncio.sleep(self._busy_s + self.distance_s - now_s())
        self.open -= 1
        request.outcome.set_result(None)


async def test_nobody_overtakes_a_write_that_has_got_its_turn_but_has_not_run_yet() -> None:
    window = Window(2)
    assert [window.try_acquire() for _ in range(3)] == [True, True, False]
    first = asyncio.create_task(window.wait(window.join(1, now_s() + 1)))
    await asyncio.sleep(0)
    window.release()
    window.release()
    assert not window.try_acquire()
    await window.wait(window.join(1, now_s() + 1))
    assert first.done()


async def test_a_write_that_gives_up_leaves_its_room() -> None:
    """Out of time, cancelled while waiting, and cancelled right after its turn came."""
    model = Model(0.01, writes_max=1)
    assert model.window.try_acquire()
    assert await model.write(timeout_s=0.01) == "unsent"
    waiting, given = [asyncio.create_task(model.write()) for _ in range(2)]
    await asyncio.sleep(0.01)
    waiting.cancel()
    model.window.release()
    given.cancel()
    await asyncio.gather(waiting, given, return_exceptions=True)
    assert not model.sent
    assert model.window.try_acquire()
    assert not model.window.try_acquire()


@pytest.mark.parametrize("writes_max", [3, 1000])
async def test_with_equal_timeouts_only_small_writes_overtake_and_only_large_ones(writes_max: int) -> None:
    sizes = Random(1).choices([10, LARGE_BYTES - 1, LARGE_BYTES, 2 * MB], [2, 20, 1, 1], k=500)
    model = Model(0.001, writes_max=writes_max)
    assert set(await asyncio.gather(*map(model.write, sizes))) == {"done"}
    for at, number in enumerate(model.sent):
        assert all(sizes[number] < LARGE_BYTES <= sizes[other] for other in model.sent[at:] if other < number)


@pytest.mark.parametrize(("distance_s", "most_open"), [(0.0, 8), (0.3, in_flight_writes_limit.BYTES_MAX // MB)])
async def test_the_window_grows_with_the_distance_and_not_with_the_queue(distance_s: float, most_open: int) -> None:
    model, began_s = Model(0.015, distance_s), now_s()
    await asyncio.gather(*(model.write() for _ in range(400)))
    assert now_s() - began_s < 1.1 * (400 * 0.015 + distance_s)
    assert model.most_open <= most_open


async def test_a_node_with_little_room_gets_each_value_about_once() -> None:
    model, began_s = Model(0.03, room=4), now_s()
    await asyncio.gather(*(model.write() for _ in range(300)))
    assert model.refusals < 20
    assert now_s() - began_s < 1.1 * 300 * 0.03


@pytest.mark.parametrize("size_bytes", [256, MB])
async def test_under_lasting_overload_the_writes_that_are_sent_still_have_time_to_finish(size_bytes: int) -> None:
    model = Model(0.1, writes_max=8)
    ends = await asyncio.gather(*(model.write(size_bytes, 5.0, at / 100) for at in range(2000)))
    assert ends.count("done") >= 200
    assert ends.count("unknown") <= 9, "only the writes that are open at the first timeout, and that one"
    assert "failed early" not in ends


async def test_a_steady_writer_recovers_from_an_overload_after_which_the_cluster_stays_distant() -> None:
    model = Model(0.001)
    ends = asyncio.gather(*(model.write(MB // 5, 5.0, at / 20) for at in range(1200)))
    for timing in ((0.01, 0.06), (0.5, 0.06), (0.01, 1.0)):
        model.each_s, model.distance_s = timing
        await asyncio.sleep(5.0)
    assert set((await ends)[-200:]) == {"done"}


async def test_the_end_of_a_burst_is_not_sent_just_before_its_deadline() -> None:
    model = Model(0.03)
    ends = await asyncio.gather(*(model.write(MB, 5.0, at / 1000) for at in range(500)))
    assert ends.count("done") >= 160
    assert ends.count("unknown") <= 6


async def test_a_backlog_that_looks_hopeless_loses_no_write_if_the_cluster_recovers_in_time() -> None:
    """P70."""
    model = Model(0.4)
    asyncio.get_running_loop().call_later(4, setattr, model, "each_s", 0.002)
    assert set(await asyncio.gather(*(model.write(MB // 2, 10.0, at / 50) for at in range(300)))) == {"done"}


async def test_after_a_timeout_a_write_that_has_most_of_its_time_left_is_still_sent() -> None:
    model = Model(0.7, writes_max=1)
    ends = await asyncio.gather(model.write(1), model.write(1), model.write(1, 1.0), model.write(1, 1.3, after_s=0.9))
    assert ends == ["done", "done", "unsent", "done"]


async def test_an_overloaded_client_recovers_from_a_time_without_answers() -> None:
    """Each write would leave with less than the 0.4 s that its answer takes, so none would arrive in time again."""
    window, began_s = Window(2), now_s()

    async def write(at_s: float) -> bool:
        await asyncio.sleep(at_s)
        place, is_answered = window.join(1, now_s() + 5), False
        with suppress(Unavailable, TimeoutError):
            if place.sent_s is None:
                await window.wait(place)
            async with asyncio.timeout_at(place.deadline_s):
                await asyncio.sleep(60 if 6 < now_s() - began_s < 12 else 0.4)
            is_answered = True
        window.leave(place, BALLOT if is_answered else None)
        return is_answered

    successes = await asyncio.gather(*(write(at / 20) for at in range(400)))
    assert sum(successes[280:380]) >= 20  # The cluster can answer 25 of these.


@pytest.mark.parametrize(
    ("ballot", "distance_s"),
    [pytest.param((2, 2), 0.4, id="a new leader"), pytest.param(BALLOT, 0.56, id="ten times as slow")],
)
async def test_a_burst_does_not_take_a_longer_distance_for_a_queue(ballot, distance_s) -> None:
    model = Model(0.01, distance_s=0.05)
    await model.write()
    model.ballot, model.distance_s = ballot, distance_s
    assert set(await asyncio.gather(*(model.write(MB, 5.0) for _ in range(120)))) == {"done"}


async def test_the_timeouts_of_one_burst_do_not_slow_down_the_next() -> None:
    model = Model(0.01, distance_s=0.05)
    await model.write()
    model.distance_s = 0.4
    assert "unsent" in await asyncio.gather(*(model.write(MB, 5.0) for _ in range(120)))
    assert set(await asyncio.gather(*(model.write(MB, 5.0) for _ in range(120)))) == {"done"}


async def test_large_writes_leave_in_the_order_of_their_deadlines() -> None:
    """P70."""
    model, timeouts_s = Model(0.01, writes_max=1), [60, 60, 30, 60, 5, 30, 5]
    await asyncio.gather(*(model.write(MB, timeout_s) for timeout_s in timeouts_s))
    assert model.sent == [0, 4, 6, 2, 5, 1, 3]


async def test_small_writes_keep_their_order_whatever_their_timeouts() -> None:
    """P70."""
    model = Model(0.01, writes_max=1)
    await asyncio.gather(*(model.write(LARGE_BYTES - 1, timeout_s) for timeout_s in (60, 60, 30, 5)))
    assert model.sent == [0, 1, 2, 3]


async def test_a_large_write_passes_no_small_one_whatever_their_timeouts() -> None:
    """P70."""
    model = Model(0.01, writes_max=1)
    await asyncio.gather(*(model.write(LARGE_BYTES - 1, 60) for _ in range(3)), model.write(MB, 5))
    assert model.sent == [0, 1, 2, 3]


async def test_a_large_write_with_a_short_timeout_passes_a_long_upload() -> None:
    model = Model(0.05)
    upload = asyncio.gather(*(model.write(MB) for _ in range(60)))
    assert await model.write(100_000, timeout_s=1.0, after_s=0.1) == "done"
    assert set(await upload) == {"done"}


async def upload(kv: Client, node: FakeNode) -> asyncio.Future[list[object]]:
    """Start eight puts of 1 MB, and return when the node holds the six that fit."""
    node.plan["put"] += [hold] * 6
    puts = asyncio.gather(*(kv.put(f"{at}", bytes(MB)) for at in range(8)), return_exceptions=True)
    await eventually(lambda: len(node.held) == 6)
    return puts


async def test_a_put_that_times_out_in_the_client_is_not_applied_and_other_calls_pass(kv: Client, node: FakeNode):
    puts = await upload(kv, node)
    with pytest.raises(Unavailable, match="not applied: not sent in time"):
        await kv.with_timeout(0.1).put("late", bytes(MB))
    with pytest.raises(TooLarge):
        await kv.put("huge", bytes(3 * MB))
    async with Lock(kv, "lock"):
        assert (await kv.get("late")).value is None
    assert len(node.received("put")) == 6
    node.release()
    await puts
    assert [command[4] for command in node.commands("put")] == [b"%d" % at for at in range(8)]


async def test_writes_stay_in_order_while_the_session_is_opened(kv: Client) -> None:
    results = await asyncio.gather(*(kv.put("key", bytes(20_000)) for _ in range(400)))
    assert [result.revision for result in results] == list(range(1, 401))


async def test_a_waiting_large_write_does_not_overtake_a_refused_one(kv: Client, node: FakeNode) -> None:
    node.plan["put"].append(refuse(protocol.OVERLOADED, 500))
    results = await asyncio.gather(*(kv.put("key", bytes(MB)) for _ in range(8)))
    assert [result.revision for result in results[6:]] == [7, 8]


async def test_a_write_that_exceeds_the_window_is_sent_alone(kv: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(in_flight_writes_limit, "BYTES_START", 1000)
    assert all(await asyncio.gather(*(kv.put("key", bytes(MB)) for _ in range(2))))


async def test_overloaded_says_nothing_about_an_earlier_copy(kv: Client, node: FakeNode) -> None:
    """P25."""
    node.plan["put"].append(apply_and_drop)
    node.always["put"] = refuse(protocol.OVERLOADED, 2000)
    with pytest.raises(OutcomeUnknown):
        await kv.put("key", bytes(MB))
    assert len(node.store.applied) == len(set(node.received("put"))) == 1


async def test_each_waiting_write_ends_at_its_own_deadline() -> None:
    model, began_s = Model(10.0, writes_max=1), now_s()

    async def duration_s(timeout_s: float) -> float:
        await model.write(1, timeout_s)
        return now_s() - began_s

    assert await asyncio.gather(*map(duration_s, (60, 5, 1, 3, 1))) == pytest.approx([10, 5, 1, 3, 1], abs=0.05)


async def test_the_writes_that_wait_for_a_new_session_go_on_together(kv: Client) -> None:
    """If each needed its own turn of the loop, the last ones would time out in a busy program."""
    puts, turns = asyncio.gather(*(kv.put("key", "value") for _ in range(500))), 0
    while not puts.done():
        turns += 1
        await asyncio.sleep(0)
    await puts
    assert turns < 250


@pytest.mark.core
@pytest.mark.parametrize("turns", [1, 2])
async def test_a_close_fails_the_write_that_opens_the_session_and_forbids_later_ones(node: FakeNode, turns):
    node.always["open"] = hold
    async with aio.connect(node.endpoint) as kv:
        await kv.get("key")
        put = asyncio.create_task(kv.put("a", "1"))
        for _ in range(turns):
            await asyncio.sleep(0)
    with pytest.raises(Unavailable):
        await put
    with pytest.raises(RuntimeError, match="closed"):
        await kv.put("b", "2")


@pytest.mark.core
async def test_ended_waits_are_forgotten_behind_one_that_lasts():
    waiting, window = Waiting(), Window(0)
    first, *others = [window.join(0, math.inf) for _ in range(1000)]
    waiting.add(first, 0.0)
    for place in others:
        waiting.add(place, 1.0)
        place.turn.cancel()
    assert len(waiting.heap) < 10
    assert waiting.first() is first


async def test_refused_uploads_do_not_hold_up_a_lock_of_a_client_with_a_small_max_in_flight(node):
    async with aio.connect(node.endpoint, max_in_flight=4) as kv:
        await kv.put("key", "value")
        node.always["put"] = refuse(protocol.OVERLOADED, 200)
        patient = kv.with_timeout(30)
        puts = asyncio.gather(*(patient.put(f"{at}", bytes(100_000)) for at in range(4)), return_exceptions=True)
        await asyncio.sleep(0.1)
        async with aio.Lock(kv, "lock") as lock:
            assert lock.is_held
    await puts

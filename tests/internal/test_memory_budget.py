"""H5: which answers wait for memory, and which clients are disconnected."""

import asyncio
import socket

import pytest
import uvloop

from paxoskv.internal.memory_budget import (
    BYTES_MAX,
    RELAYED_BYTES,
    SMALL_BYTES,
    STALLED_CHECKS,
    MemoryBudget,
    budget_bytes,
    of_node,
)
from tests.support import LOOPBACK, eventually

MIB = 1 << 20
STALLED_BYTES_MAX = BYTES_MAX // 2


class Transport:
    def __init__(self, backlog, buffered_bytes=0, queued_bytes=0, has_windows=False):
        self.buffered_bytes, self.is_aborted = buffered_bytes, False
        backlog.add(self, has_windows=has_windows)
        backlog.count(self, queued_bytes)

    def get_write_buffer_size(self):
        return self.buffered_bytes

    def get_extra_info(self, name):
        return {"peername": ("127.0.0.1", 1)}.get(name)

    def is_closing(self):
        return self.is_aborted

    def abort(self):
        self.is_aborted, self.buffered_bytes = True, 0


def wait(backlog, meanwhile=lambda: None):
    for _ in range(STALLED_CHECKS):
        meanwhile()
        backlog.check()


def test_stalled_clients_are_disconnected_until_the_rest_fits_and_readers_are_not():
    backlog = MemoryBudget()
    reader, streamer = Transport(backlog, 20 * MIB), Transport(backlog, MIB, 20 * MIB)
    unsent = Transport(backlog, 0, 20 * MIB)  # the node is still converting its answer
    stalled = [Transport(backlog, 10 * MIB) for _ in range(50)]

    def read():
        assert not any(one.is_aborted for one in stalled)
        reader.buffered_bytes -= 1
        backlog.count(streamer, 20 * MIB)

    wait(backlog, read)
    assert not any(one.is_aborted for one in (reader, streamer, unsent))
    assert STALLED_BYTES_MAX < backlog.size_bytes <= STALLED_BYTES_MAX + 21 * MIB


@pytest.mark.parametrize("clients", [1, 3])
def test_one_client_may_pause_in_the_largest_response(clients):
    backlog = MemoryBudget()
    paused = [Transport(backlog, 0, 300 * MIB, has_windows=True) for _ in range(clients)]
    wait(backlog)
    assert sum(not one.is_aborted for one in paused) == 1


def test_a_burst_is_cut_off_at_once_at_the_upper_limit():
    backlog = MemoryBudget()
    small = Transport(backlog, MIB)
    for _ in range(1000):
        Transport(backlog, 5 * MIB)
        assert backlog.size_bytes <= BYTES_MAX * 9 / 4
    assert not small.is_aborted


def test_closed_and_drained_connections_count_for_nothing():
    backlog = MemoryBudget()
    closed, drained = Transport(backlog, MIB, MIB), Transport(backlog, MIB)
    closed.abort()
    drained.buffered_bytes = 0
    backlog.check()
    backlog.count(closed, MIB)
    assert backlog.size_bytes == 0


async def turns():
    for _ in range(10):
        await asyncio.sleep(0)


def test_the_budget_follows_the_quota():
    assert [budget_bytes(quota * MIB) // MIB for quota in (1, 400, 1 << 20)] == [24, 100, 512]


async def test_reservations_wait_in_their_order_and_small_answers_do_not():
    backlog = MemoryBudget(10 * MIB)
    first = await backlog.reserve(7 * MIB)
    large, modest = (asyncio.create_task(backlog.reserve(size * MIB)) for size in (5, 1))
    await turns()
    assert (large.done(), modest.done(), backlog.has_room(MIB)) == (False, False, False)
    assert backlog.has_room(SMALL_BYTES)
    first.release()
    with await large, await modest:
        assert backlog.used_bytes == 6 * MIB
    assert backlog.used_bytes == 0


async def test_an_answer_larger_than_the_budget_is_served_alone():
    backlog = MemoryBudget(10 * MIB)
    with await backlog.reserve(50 * MIB) as reservation:
        assert not backlog.has_room(MIB)
        assert not reservation.grow(1)


@pytest.mark.parametrize("pause", range(4))
async def test_a_cancelled_wait_keeps_nothing(pause):
    backlog = MemoryBudget(10 * MIB)
    first = await backlog.reserve(10 * MIB)
    waiting = asyncio.create_task(backlog.reserve(MIB))
    await turns()
    first.release()
    for _ in range(pause):
        await asyncio.sleep(0)
    if not waiting.cancel():
        waiting.result().release()
    await turns()
    assert (backlog.used_bytes, backlog.is_awaited) == (0, False)


async def test_a_stalled_client_is_disconnected_only_if_another_needs_its_room():
    backlog = MemoryBudget(10 * MIB)
    stalled = Transport(backlog, 9 * MIB)
    wait(backlog)
    assert not stalled.is_aborted
    served = []
    backlog.hold(2 * MIB, lambda: served.append(backlog.has_room(2 * MIB)))
    backlog.check()
    await turns()
    assert (stalled.is_aborted, served) == (True, [True])


async def test_room_that_a_transport_frees_silently_is_found_before_the_next_check():
    backlog = MemoryBudget(10 * MIB)
    transport = Transport(backlog, 10 * MIB)
    waiting = asyncio.create_task(backlog.reserve(MIB))
    await turns()
    assert not waiting.done()
    transport.buffered_bytes = 0
    with await asyncio.wait_for(waiting, 20):
        assert backlog.used_bytes == MIB


async def test_a_client_that_reads_is_not_stalled_whichever_look_notices_that():
    backlog = MemoryBudget(10 * MIB)
    reader = Transport(backlog, 10 * MIB)
    backlog.hold(2 * MIB, lambda: None)
    for _ in range(2 * STALLED_CHECKS):
        reader.buffered_bytes -= 1
        backlog.wake_soon()
        await turns()
        backlog.check()
    assert not reader.is_aborted


def test_only_the_regular_checks_make_a_client_stalled():
    backlog = MemoryBudget(10 * MIB)
    slow = [Transport(backlog, 6 * MIB) for _ in range(3)]
    for _ in range(STALLED_CHECKS):
        backlog.check(is_due=False)
    assert not any(one.is_aborted for one in slow)


@pytest.mark.parametrize("how", ["closed", "sent"])
async def test_all_who_wait_go_on_when_a_connection_frees_their_room(how):
    backlog, served = MemoryBudget(10 * MIB), []
    transport = Transport(backlog, 0, 10 * MIB)
    for number in range(3):
        backlog.hold(MIB, lambda number=number: served.append(number))
    await turns()
    assert served == []
    (backlog.forget if how == "closed" else backlog.count)(transport)
    await turns()
    assert (served, backlog.used_bytes) == ([0, 1, 2], 0)


async def test_an_answer_larger_than_the_budget_waits_until_half_of_it_is_free():
    backlog = MemoryBudget(10 * MIB)
    with await backlog.reserve(5 * MIB) as reservation:
        assert backlog.has_room(50 * MIB)
        reservation.take(1)
        assert not backlog.has_room(50 * MIB)


async def test_work_that_waits_runs_one_in_a_turn_and_later_work_keeps_its_place_after_a_failure():
    """P42."""

    def fail():
        backlog.hold(MIB, lambda: served.append("added"))
        raise ZeroDivisionError

    backlog, served, errors = MemoryBudget(10 * MIB), [], []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
    for work in (lambda: served.append(1), lambda: served.append(2), fail, lambda: served.append(3)):
        backlog.hold(MIB, work)
    await asyncio.sleep(0)
    assert served == [1]
    await turns()
    assert (served, len(errors)) == ([1, 2, 3, "added"], 1)


def test_a_connection_is_ended_in_its_own_way_and_counts_no_longer():
    backlog, ended = MemoryBudget(10 * MIB), []
    transport = Transport(backlog)
    backlog.add(transport, lambda: ended.append(True))
    backlog.count(transport, 20 * MIB)
    backlog.check()
    assert ended == [], "twice the budget may wait"
    backlog.count(transport, 20 * MIB + 1)
    backlog.check()
    assert (ended, transport.is_aborted, backlog.size_bytes) == ([True], False, 0)


async def test_a_stalled_client_stays_while_half_of_the_budget_is_free():
    backlog = MemoryBudget(10 * MIB)
    larger, smaller = Transport(backlog, 6 * MIB), Transport(backlog, 5 * MIB)
    backlog.hold(5 * MIB, lambda: None)
    for checks in range(STALLED_CHECKS + 2):
        assert (larger.is_aborted, smaller.is_aborted) == (checks >= STALLED_CHECKS, False)
        backlog.check()


# The spare room


async def test_each_ordinary_answer_leaves_spare_room_for_smaller_ones_however_large_a_slow_one_grows():
    backlog = of_node(quota_bytes=0)
    huge = await backlog.reserve(30 * MIB)
    huge.take(10 * MIB)
    for size_bytes in (4 * MIB, 2 * MIB, MIB):
        assert (backlog.has_room(size_bytes), backlog.has_room(size_bytes + 1)) == (True, False)
        await backlog.reserve(size_bytes)
        huge.resize(40 * MIB)


async def test_the_spare_room_returns_to_the_top_of_the_budget_when_a_huge_answer_is_sent():
    backlog = of_node(quota_bytes=0)
    (await backlog.reserve(40 * MIB)).release()
    backlog.check()
    Transport(backlog, 30 * MIB)
    assert (backlog.has_room(MIB), backlog.has_room(MIB + 1)) == (True, False)


async def test_the_parts_that_connections_copy_from_a_huge_response_take_no_spare_room():
    backlog = of_node(quota_bytes=0)
    await backlog.reserve(40 * MIB)
    with backlog.relaying(Transport(backlog, RELAYED_BYTES + 2 * MIB)), backlog.relaying(None):
        assert (backlog.has_room(3 * MIB), backlog.has_room(3 * MIB + 1)) == (True, False)
    assert not backlog.has_room(3 * MIB)


async def test_a_crowd_of_ordinary_answers_overtakes_only_by_the_spare_room_at_each_check():
    backlog, served = of_node(quota_bytes=0), []
    await backlog.reserve(20 * MIB)
    for size in (30, 3, 3, 3, 1):
        backlog.hold(size * MIB, lambda size=size: served.append((size, backlog.has_room(size * MIB))))
    assert (backlog.has_room(MIB // 2), backlog.has_room(MIB)) == (True, False)
    backlog.check()
    assert served == [(1, True), (3, True), (3, True)]
    backlog.check()
    assert (backlog.waiting, backlog.has_room(4 * MIB)) == (1, True)


@pytest.mark.parametrize(("wanted", "stays"), [(MIB, False), (5 * MIB, True)])
async def test_a_stalled_client_loses_the_spare_room_if_an_ordinary_answer_waits(wanted, stays):
    backlog = of_node(quota_bytes=0)
    await backlog.reserve(40 * MIB)
    stalled = Transport(backlog, 7 * MIB)
    backlog.hold(wanted, lambda: None)
    wait(backlog)
    assert (stalled.is_aborted, backlog.is_awaited) == (not stays, stays)


@pytest.mark.linux
async def test_a_client_that_reads_only_from_the_buffer_of_the_kernel_is_not_stalled():
    backlog, loop = MemoryBudget(10 * MIB), asyncio.get_running_loop()
    with socket.create_server((LOOPBACK, 0)) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        transport, _ = await loop.create_connection(asyncio.Protocol, *listener.getsockname())
        client, _ = listener.accept()
    with client:
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, MIB)
        backlog.add(transport)
        transport.write(bytes(15 * MIB))
        backlog.count(transport)
        backlog.hold(5 * MIB, lambda: None)
        await turns()
        for _ in range(2 * STALLED_CHECKS):  # the loop does not run, so the transport sends nothing
            client.recv(16_384, socket.MSG_WAITALL)
            backlog.check()
            assert not transport.is_closing()
        await eventually(lambda: backlog.check() or transport.is_closing())


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("end", ["the client leaves", "the room is needed"])
def test_a_closing_connection_counts_while_it_holds_answers(run, end):
    async def story(near, client):
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(asyncio.Protocol, near)
        try:
            await close(transport, client)
        finally:
            if transport.get_write_buffer_size():
                transport.abort()

    async def close(transport, client):
        backlog = MemoryBudget(4 * MIB)
        backlog.add(transport, abort=lambda: None)  # a protocol that has closed its transport does nothing more
        transport.write(bytes(4 * MIB))
        transport.close()
        wait(backlog)
        assert backlog.size_bytes > 3 * MIB
        if end == "the client leaves":
            client.close()
        else:
            backlog.hold(2 * MIB, lambda: None)
        await eventually(lambda: backlog.check() or not (backlog._connections or transport.get_write_buffer_size()))
        assert backlog.size_bytes == 0

    near, client = socket.socketpair()
    with near, client:
        run(story(near, client))

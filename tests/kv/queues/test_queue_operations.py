"""The operations on queues in the state machine: against the model, their cost, and hostile keys (P88, P89, P90)."""

import cProfile
from dataclasses import replace
from random import Random

import msgpack
import pytest

from paxoskv.kv import commands, operations as ops, replies
from paxoskv.kv.command_schema import Acquire
from paxoskv.kv.estimates import queue_growth
from paxoskv.kv.estimates.memory_growth import GrowthEstimator, is_essential, is_move, is_removal
from paxoskv.kv.key_records import DEADLINE
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.queues.keys import RESTORED_REVISION_MIN
from paxoskv.kv.queues.records import Origin, decode
from paxoskv.kv.queues.tallies import Tally
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import admit, decode_command
from paxoskv.verification.simulator.reference.model import Model
from tests.kv import logs
from tests.kv.driver import Driver
from tests.kv.restored_machines import reloaded
from tests.support import seeds

pytestmark = pytest.mark.core

BASE = logs.QUEUE
KEYS = QueueLayout(BASE)


def enqueue(*values):
    return ops.ENQUEUE, BASE, values, 0


def schedule(name, value=b"v", due_s=1.0, cron=None):
    return ops.SCHEDULE, BASE, name, value, due_s, False, cron, None


def exchange(count=0, lease=0, ends=(), periods=(), now_ms=5000, options=ops.RETRIES_TAKE_TURNS):
    return ops.EXCHANGE, BASE, ends, periods, count, lease, now_ms, 1000, options


def picked(driver, count, lease=0, **options):
    _, _, _, _, items, _, _ = driver.do(exchange(count, lease, **options))
    return [value for _, _, value, *_ in items]


def decoded(operation):
    return decode_command(commands.write(1, 1, 0, operation))


@pytest.mark.parametrize("seed", seeds(12))
def test_the_machine_and_the_model_agree_and_no_command_outgrows_its_estimate(seed):
    """Expired keys wait to be removed, and the machine's index is rebuilt from a snapshot now and then."""
    limits = replace(KvLimits(), expiry_keys_max=1)
    machine, model, random, handed_out = Machine(limits), Model(limits), Random(seed), 0
    for slot in range(1, 400):
        operation = logs.queue_write(random, machine)
        command = commands.write(1, slot, slot - 1, operation)
        if slot == 1 or random.random() < 0.05:
            command = commands.open_session() if slot == 1 else commands.grant(1, slot, slot - 1, 300)
        value = commands.encode_batch(random.choice([0, 0, 10]), [command], [ops.STRICT_EXPIRY, ops.LARGE_STORE])
        most_bytes = GrowthEstimator(machine.store, machine.rights).of(fields := decode_command(command))
        before_bytes = machine.usage().keys_bytes
        [reply] = machine.apply(slot, value)
        assert [reply] == model.apply(slot, value), f"slot {slot}"
        assert list(machine.store.stored_keys(b"", b"")) == sorted(model._keys)
        if fields.op in (ops.ENQUEUE, ops.SCHEDULE, ops.UNSCHEDULE, ops.EXCHANGE, ops.AMEND):
            assert machine.usage().keys_bytes - before_bytes <= most_bytes <= queue_growth.of_all([fields])
        if fields.op == ops.EXCHANGE and reply[0] == replies.APPLIED:
            handed_out += len(reply[4])
        if slot % 50 == 0:
            machine = reloaded(machine, limits)
    assert handed_out > 20


@pytest.mark.parametrize("seed", seeds(6))
def test_no_item_is_lost_or_held_twice_and_no_key_has_two_items(seed):
    """The model shares the rules, so this test keeps its own books, from the replies alone."""
    driver, random = Driver(), Random(seed)
    driver.grant(600_000)
    drawn, unfinished, held = set(), set(), set()
    for _ in range(400):
        kind, *fields = operation = logs.queue_write(random, driver.machine)
        if kind not in (ops.ENQUEUE, ops.SCHEDULE, ops.UNSCHEDULE, ops.EXCHANGE):
            continue
        driver.advance(random.choice([0, 10]))
        code, revision, _, *result = driver.do(operation)
        if code == replies.APPLIED and kind == ops.ENQUEUE:
            numbers = set(range(result[0], result[0] + len(fields[1])))
            assert not numbers & drawn
            drawn |= numbers
            unfinished |= numbers
        elif code == replies.APPLIED and kind == ops.EXCHANGE:
            _, ends, _, _, lease, *_ = fields
            for (number, claimed, how, *_), outcome in zip(ends, result[0], strict=True):
                if (number, claimed) in held:
                    assert outcome == replies.CLAIM_ENDED
                    held.remove((number, claimed))
                if outcome == replies.CLAIM_ENDED and how != ops.RETURN:
                    unfinished.discard(number)
            for number in (number for number, _, _, origin, *_ in result[1] if origin is None):
                assert number in unfinished - {number for number, _ in held}
                if lease:
                    held.add((number, revision))
                else:
                    unfinished.remove(number)
        stored = {key: record[0] for key, record in driver.items()}
        numbers = [KEYS.number_of(key) for key in stored if key.startswith(KEYS.items)]
        origins = {number: decode(stored.get(KEYS.origin(number)), Origin) for number in numbers}
        assert {number for number, origin in origins.items() if origin is None} == unfinished
        names = [origin.key for origin in origins.values() if origin is not None]
        assert len(names) == len(set(names))
    assert len(drawn - unfinished) > 20


@pytest.mark.parametrize("lease_field", ["claimed", "retrying"])
def test_picking_makes_as_many_calls_behind_100_000_claims(lease_field):
    def work_behind(claims):
        driver = Driver()
        driver.machine.caps = driver.machine.caps.lifted()
        lease, store = driver.grant(600_000), driver.machine.store
        held = lease if lease_field == "claimed" else (1 << 62) + 600_000
        for number in range(1, claims + 1):
            store.write(KEYS.claim(number), b"", held)
            store.write(KEYS.item(number), b"", 0)
        driver.put(KEYS.last, b"%d" % claims)
        driver.do(enqueue(*[b"free"] * 16))
        with cProfile.Profile() as profile:
            assert picked(driver, 16, lease) == [b"free"] * 16
        return sum(entry.callcount for entry in profile.getstats())

    assert work_behind(100_000) < 1.2 * work_behind(2000)  # Sorted lists of both sizes consist of several parts.


def test_retries_new_items_and_due_keys_take_turns():
    driver = Driver()
    lease = driver.grant(600_000)
    driver.do(enqueue(b"retry 1", b"retry 2", b"new 1", b"new 2", b"new 3"))
    _, claimed, *_ = driver.do(exchange(2, lease))
    driver.do(exchange(ends=[(number, claimed, ops.RETURN) for number in (1, 2)]))
    for name in b"due 1", b"due 2":
        driver.do(schedule(name, name))
    turns = [value for _ in range(8) for value in picked(driver, 1)]
    assert turns == [b"retry 1", b"new 1", b"due 1", b"retry 2", b"new 2", b"due 2", b"new 3"]
    assert [key for key, _ in driver.items()] == [KEYS.last]


@pytest.mark.parametrize("put_s", [3.0, 900.0], ids=["the same clock", "the producer's clock is ahead"])
def test_keys_that_are_put_during_each_of_their_runs_hold_back_no_other_key(put_s):
    driver, ends, started = Driver(), [], []
    lease = driver.grant(600_000)

    def put_now(name, now_s):
        driver.do((ops.SCHEDULE, BASE, name, name, now_s, True, None, None))

    put_now(b"a", put_s)
    for turn in range(6):
        _, claimed, _, _, [(number, _, name, *_)], *_ = driver.do(exchange(1, lease, ends, now_ms=5000 + turn))
        started.append(name)
        ends = [(number, claimed, ops.DONE)]
        if name != b"timed":
            put_now(name, put_s + turn / 1000)
        if not turn:
            put_now(b"b", put_s)
            driver.do(schedule(b"timed", b"timed"))
    assert [started.count(name) for name in (b"timed", b"a", b"b")] in ([1, 3, 2], [1, 2, 3])


def test_a_due_key_makes_its_item_only_when_it_is_picked():
    driver = Driver()
    for number in range(10):
        driver.do(schedule(b"%d" % number))
    assert picked(driver, 3, now_ms=999) == []
    assert len(picked(driver, 3, driver.grant(600_000), now_ms=1000)) == 3
    assert len(driver.items(KEYS.items, KEYS.records)) == 3


def test_a_period_makes_one_item_and_only_for_the_schedule_that_it_was_computed_for():
    driver = Driver()
    driver.do(schedule(b"k", b"old", cron="c"))
    assert [name for name, _ in driver.do(exchange(1))[5]] == [b"k"]
    assert driver.do(exchange(1))[5] == (), "another consumer is not given the same key"
    driver.do(schedule(b"k", b"new", cron="c"))
    assert picked(driver, 0, periods=[(b"k", "other", None, 1.0, 4.0, 9.0)]) == []
    assert [picked(driver, 0, periods=[(b"k", "c", None, 1.0, 4.0, 9.0)]) for _ in range(2)] == [[b"new"], []]


def test_a_cron_key_whose_period_never_comes_is_due_again():
    driver = Driver()
    driver.do(schedule(b"k", cron="c"))
    assert [len(driver.do(exchange(1, now_ms=now_ms))[5]) for now_ms in (5000, 5999, 6000)] == [1, 0, 1]


def test_an_end_applies_only_to_its_own_claim():
    driver = Driver()
    lease = driver.grant(600_000)
    driver.do(enqueue(b"v"))
    _, first, *_ = driver.do(exchange(1, lease))
    _, second, _, outcomes, *_ = driver.do(exchange(1, lease, ends=[(1, first, ops.RETURN, ops.FAILED, 0, b"note")]))
    assert outcomes == (replies.CLAIM_ENDED,)
    assert driver.do(exchange(ends=[(1, first, ops.DONE)]))[3] == (replies.CLAIM_LOST,)
    assert driver.do(exchange(1, lease, ends=[(1, second, ops.RETURN)]))[4][0][:5] == (1, 3, b"v", None, b"note")


def test_a_refused_exchange_ends_nothing_and_leaves_its_items_free():
    driver = Driver()
    driver.do(enqueue(b"a", b"b"))
    _, claimed, *_ = driver.do(exchange(1, driver.grant(600_000)))
    before = driver.items()
    assert driver.do(exchange(1, 404, ends=[(1, claimed, ops.DONE)]))[0] == replies.LEASE_NOT_FOUND
    assert (driver.items(), picked(driver, 2)) == (before, [b"b"])


def test_numbers_are_small_until_a_restore_has_raised_the_revision():
    driver = Driver()
    for _ in range(5):
        driver.put(b"other", b"")
    assert [driver.do(enqueue(b"", b""))[3] for _ in range(2)] == [1, 3]
    driver.do((ops.RAISE_REVISION, RESTORED_REVISION_MIN))
    assert [driver.do(enqueue(b"", b""))[3] - RESTORED_REVISION_MIN for _ in range(2)] == [0, 2]


DAMAGED = [
    b"",
    b"\xc1",
    b"\x81\xa1x" + b"\x91" * 10_000 + b"\x00",
    b"9" * 5000,
    *(
        msgpack.packb({"due_s": 1.0, "look_ms": 1000} | fields)
        for fields in ({"due_s": float("nan")}, {"due_s": 1e300}, {"look_ms": -1}, {"number": 2**64 - 1}, {"cron": ""})
    ),
    *(msgpack.packb({"key": "k", "due_s": due_s}) for due_s in (float("inf"), 1.0)),
]


@pytest.mark.parametrize("value", DAMAGED, ids=range(len(DAMAGED)))
def test_no_value_in_the_keys_of_a_queue_stops_the_machine_or_the_other_items(value):
    driver = Driver()
    driver.do(enqueue(b"a", b"b"))
    for key in *KEYS.past(1), KEYS.origin(1), KEYS.turn, KEYS.item(2**64 - 1):
        driver.put(key, value)
    for name in b"k", b"\xff", b"k" * 600:
        driver.put(KEYS.record(name), value)
        driver.put(KEYS.waiting(1000, name), value)
    assert {b"a", b"b"} <= set(picked(driver, 9, driver.grant(600_000)))
    assert driver.do(schedule(b"k", b"mended"))[0] == driver.do((ops.UNSCHEDULE, BASE, b"k", 0))[0] == replies.APPLIED


@pytest.mark.parametrize("name", [b"", b"z/"])
def test_a_key_that_looks_like_an_item_of_a_queue_among_the_items_holds_nothing_up(name):
    driver = Driver()
    driver.do(enqueue(b"a"))
    driver.put(QueueLayout(KEYS.items + name + b".queue/").item(1), b"stray")
    *_, items, _, has_more = driver.do(exchange(2))
    assert ([value for _, _, value, *_ in items], has_more) == ([b"a"], 0)


def test_picking_never_passes_waiting_keys_that_have_expired():
    def calls_behind(expired):
        driver = Driver(replace(KvLimits(), expiry_keys_max=1))
        driver.machine.features |= {ops.STRICT_EXPIRY}
        driver.do(enqueue(*[b""] * 64))
        for number in range(expired):
            driver.machine.store.write(KEYS.waiting(9000, b"%d" % number), b"", DEADLINE + 1)
        driver.do(schedule(b"later", due_s=99.0))
        driver.advance(10)
        for number in range(64):
            driver.machine.store.write(KEYS.waiting(9001, b"%d" % number), b"", 0)
        with cProfile.Profile() as profile:
            driver.do(exchange(64, now_ms=10_000))
        return sum(entry.callcount for entry in profile.getstats())

    assert calls_behind(20_000) < 1.2 * calls_behind(2000)


def test_a_reply_stays_small_and_says_that_more_is_ready():
    driver = Driver()
    driver.do(enqueue(*[bytes(16 << 10)] * 40))
    *_, items, _, has_more = driver.do(exchange(40, driver.grant(600_000)))
    assert (len(items), has_more) == (16, 1)  # 16 values of 16 KiB are REPLY_BYTES_MAX.


def test_the_items_of_cron_keys_fit_into_one_small_reply_too():
    driver, names = Driver(), [b"%02d" % number for number in range(40)]
    for name in names:
        driver.do(schedule(name, bytes(16 << 10), cron="c"))
    assert len(driver.do(exchange(40))[5]) == 16
    assert len(picked(driver, 0, periods=[(name, "c", None, 1.0, 1.0, 9.0) for name in names])) == 16


@pytest.mark.parametrize(
    ("operation", "complaint"),
    [
        ((ops.ENQUEUE, b"plain/", (b"",), 0), "not the directory of a queue"),
        ((ops.ENQUEUE, KEYS.items + BASE, (b"",), 0), "among the items of another"),
        (enqueue(), "needs a value"),
        (enqueue(bytes((3 << 19) + 1)), "the value has"),
        ((ops.ENQUEUE, b"q" * 4050 + BASE, (b"",), 0), "needs keys of"),
        (schedule(b"\xff"), "UTF-8"),
        (schedule(b"k", due_s=float("nan")), "due_s"),
        (schedule(b"k", bytes(20_000)), "value"),
        (exchange(257), "count"),
        (exchange(periods=[(b"k", "c", None, 2.0, 2.0, 2.0)]), "must be later"),
        (ops.txn([], [exchange(1), ops.txn([], [exchange(1)])]), "several operations on queues"),
    ],
    ids=range(11),
)
def test_a_wrong_operation_does_not_enter_the_log(operation, complaint):
    with pytest.raises(commands.BadCommand, match=complaint):
        admit(commands.write(1, 1, 0, operation), KvLimits())


def test_a_full_store_gives_its_reserve_to_claims_and_half_of_it_to_cron_keys_but_none_to_puts():
    periods = [(b"k", "c", None, 1.0, 1.0, 2.0)]
    kinds = [
        decoded(ops.txn([], [one])) for one in (exchange(1), exchange(periods=periods), enqueue(b""), schedule(b"k"))
    ]
    assert [is_essential(one) for one in kinds] == [True, False, False, False]
    assert [is_move(one) for one in kinds] == [True, True, False, False]


def test_a_transaction_that_grants_a_lease_is_no_removal():
    acquire = Acquire(compares=(), then=(), otherwise=(), lease=7, ttl_ms=1000, line=b"", origin=None)
    assert (is_removal(decoded(ops.txn([], [exchange(1)]))), is_removal(acquire)) == (True, False)


def test_a_put_that_changes_nothing_needs_no_room():
    driver = Driver()
    driver.do(schedule(b"k", cron="c"))
    again, changed = (decoded(schedule(b"k", value, 9.0, "c")) for value in (b"v", b"w"))
    estimator = GrowthEstimator(driver.machine.store, driver.machine.rights)
    assert [bool(estimator.of(one)) for one in (again, changed, again)] == [False, True, True]


def test_the_result_of_an_item_needs_no_room_if_the_item_is_sure_to_go():
    driver = Driver()
    driver.do(enqueue(bytes(2000)))
    _, claimed, *_ = driver.do(exchange(1, driver.grant(600_000)))
    steps = [exchange(ends=[(1, claimed, ops.DONE)]), ops.put(b"result", bytes(2000))]
    is_claimed = ops.compare(ops.CREATED, ops.EQUAL, KEYS.claim(1), claimed)
    sure, unsure = (decoded(ops.txn(compares, steps)) for compares in ([is_claimed], []))
    estimates = [GrowthEstimator(driver.machine.store, driver.machine.rights).of(one) for one in (sure, unsure)]
    assert estimates[0] == 0 < 2000 < estimates[1]


def test_a_cron_item_that_gives_way_is_parked_at_the_next_time_in_place_of_the_last_one():
    driver = Driver()
    lease = driver.grant(600_000)
    driver.do(schedule(b"k", cron="c"))
    for due_s in 1.0, 2.0, 3.0:
        period = b"k", "c", None, due_s, due_s, due_s + 1
        _, claimed, _, _, [(number, *_)], *_ = driver.do(exchange(0, lease, periods=[period]))
        ends = [(number, claimed, ops.RETURN, ops.FAILED, 60_000, b"why", True)]
        driver.do(exchange(1, lease, ends, now_ms=int(due_s * 1000)))
        assert KEYS.item(number) in dict(driver.items())
        assert [name for name, _ in driver.do(exchange(1, lease))[5]] == [b"k"]
    stored = {key: record[0] for key, record in driver.items()}
    assert [key for key in stored if key.startswith(KEYS.all_parked)] == [KEYS.parked(number) + b"1"]
    assert (decode(stored[KEYS.tally(number)], Tally).earlier, stored[KEYS.reason(number)]) == (2, b"why")

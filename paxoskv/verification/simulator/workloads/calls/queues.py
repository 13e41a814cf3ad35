"""The writes of a queue's producers and consumers. Each also writes a mark, by which the judge finds it."""

from paxoskv.client import internals_for_recipes
from paxoskv.client.transport.reply_validation import reply_to
from paxoskv.kv import commands, operations as raw
from paxoskv.kv.replies import CLAIM_ENDED, Reply
from paxoskv.net import protocol
from paxoskv.verification.simulator.workloads.calls.context import ANY, Call, CallContext

_QUEUE = b"w/.queue/"
_NOW_S = 100.0
"""The state machine has no clock, so all consumers can claim this time."""
_NOW_MS = int(_NOW_S * 1000)


async def enqueue(context: CallContext) -> None:
    """Put a plain item, put or remove a key, or pause or resume the queue."""
    rng = context.rng
    name, due_s = rng.choice((b"k1", b"k2")), _NOW_S + rng.choice((-1, 0, 1))
    choices = (
        (raw.ENQUEUE, _QUEUE, (context.value(),), 0),
        (raw.SCHEDULE, _QUEUE, name, context.value(), due_s, rng.random() < 0.5, None, None),
        (raw.UNSCHEDULE, _QUEUE, name, 0),
        (raw.AMEND, _QUEUE, raw.DISCARD, (b"keys/" + name,)),
        (raw.AMEND, _QUEUE, rng.choice((raw.PAUSE, raw.UNPAUSE, raw.UNPAUSE, raw.UNPAUSE)), ()),
    )
    await _write(context, raw.TXN, rng.choice(choices))


async def work(context: CallContext) -> None:
    """Claim items under a new lease. Then end their claims, or leave that to the lease."""
    rng = context.rng
    lease = (1 << 53) + rng.getrandbits(48)
    claiming = raw.EXCHANGE, _QUEUE, (), (), 2, lease, _NOW_MS, 300, rng.randrange(4)
    if not (reply := await _write(context, commands.ACQUIRE, claiming, lease, 1000, (b"host", 1, 0), b"")):
        return
    _, revision, _, _, ((_, items, _, _), _) = reply
    hows = (raw.DONE, 0), (raw.DONE, 0), (raw.RETURN, 0), (raw.RETURN, 200)
    ends = tuple(
        (item[0], revision, how, rng.randrange(5), delay_ms, b"", rng.random() < 0.5, _NOW_MS)
        for item in items
        for how, delay_ms in [rng.choice(hows)]
    )
    if ends and rng.random() < 0.8:
        reply = await _write(context, raw.TXN, (raw.EXCHANGE, _QUEUE, ends, (), 1, 0, _NOW_MS, 300, 0))
        if reply and CLAIM_ENDED in reply[4][0][0]:
            context.judge.marks.hit("claim ended")


async def _write(context: CallContext, op: int, operation: raw.Operation, *more: object) -> Reply | None:
    """Return the reply, or None if the store has refused the write, or does not have the operations yet."""
    if not internals_for_recipes.has_feature(context.client, protocol.QUEUE_OPERATIONS):
        context.open(context.judge.ask("lease"))
        await context.client.sync()
        return None
    mark = context.value()
    deed = (op, (), (operation, raw.put(context.rng.choice(ANY), mark)), (), *more)
    pending = context.open(context.judge.attempt("write", _QUEUE, mark, deed))
    answer = await context.settle(pending, context.client._write(reply_to(op), commands.write, deed))
    if answer is None:
        return None
    context.judge.wrote(pending, answer[1])
    return answer[1]


WRITES: dict[Call, int] = {enqueue: 1, work: 1}
"""Kinds of calls, and how often each comes among these."""

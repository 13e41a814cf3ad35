"""Stores the trouble that only a consumer can know of, so that `doctor`, the web page and the metrics report it."""

import msgspec

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.store import Store
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import ClientClosed, PaxoskvError
from paxoskv.kv.queues.exchange import POSTPONED_MS_MAX
from paxoskv.kv.queues.unread import Unread
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.recipes.base.leased_key import Txn
from paxoskv.recipes.queue.items import Taken
from paxoskv.recipes.queue.operations import Operations

log = Log(__name__)

UNREAD_TTL_S = 2 * POSTPONED_MS_MAX / 1000
"""A report outlasts the wait for the next look at its key, and goes by itself if no consumer repeats it."""

PAST_LIMIT = b"its work is still running after its time limit"


def report_hang(kv: Store, keys: QueueLayout, taken: Taken, lease: int, what: str) -> None:
    """Say in an item's claim that its run has outlasted its time limit."""
    claim = keys.claim(taken.number)
    _send(kv, what, ops.txn([ops.created(claim, "=", taken.claimed)], [ops.put(claim, PAST_LIMIT, lease=lease)]))


def report_unread(queue: Operations, name: bytes, unread: Unread) -> None:
    """Say that the schedule of a key cannot be read.

    The same report again keeps its revision of creation, by which a node knows for how long this has gone on.
    """
    key, value = queue.keys.unread(name), msgspec.msgpack.encode(unread)
    put = ops.put(key, value, ttl_s=UNREAD_TTL_S)
    _send(queue.kv, queue.what, ops.txn([ops.value(key, "=", value)], [put], [ops.delete(key), put]))


def _send(kv: Store, what: str, txn: Txn) -> None:
    """Write in the background, so that no item waits for a report. A worker's client outlasts any outage."""

    async def write() -> None:
        try:
            await kv.txn(then=[txn])
        except (PaxoskvError, ClientClosed) as error:
            log.warning("the trouble of %s could not be stored, so no report shows it: %s", what, error)

    if not internals_for_recipes.why_closed(kv):
        internals_for_recipes.begin_background(kv, write(), "reporting the trouble of a queue")

"""Reminds of an upgrade that is not finished, and finishes it if a worker asks for that."""

from __future__ import annotations

import asyncio
import logging
import time

from paxoskv.embedded.worker_connections import Workers
from paxoskv.kv.validation import FEATURES
from paxoskv.node.api import NodeApi
from paxoskv.node.request_types import Refusal, result_of

log = logging.getLogger(__name__)

CHECK_S = 1.0
REMIND_S = 86_400.0


async def attend(node: NodeApi, workers: Workers) -> None:
    """Return when the log requires all features of this release. Only the leader finishes an upgrade."""
    remind_at_s = 0.0
    while not node.state.features >= FEATURES:
        await asyncio.sleep(CHECK_S)
        is_asked = any(hello.finishes_upgrade for hello in workers.hellos)
        is_due = time.monotonic() >= remind_at_s
        if not (is_asked or is_due) or not await _is_open(node):
            continue
        step = "When all replicas run this version, pass finish_upgrade=True to serve, or call finish_upgrade()"
        if is_asked:
            step = "It is finished as soon as all replicas run this version with finish_upgrade=True"
        if is_due:
            remind_at_s = time.monotonic() + REMIND_S
            log.warning(f"the upgrade is not finished. {step}")
        if is_asked and node.leadership.leader == node.leadership.node:
            try:
                await result_of(node.admin.finish_own_upgrade)
            except Refusal as refusal:
                log.debug("the upgrade cannot be finished yet", extra={"reason": refusal.message})


async def _is_open(node: NodeApi) -> bool:
    """Return whether the upgrade is known to be open. A node that lags may not have seen its end."""
    if not node.report()["missing_features"]:
        return False
    try:
        await node.probe()
    except Refusal:
        return False
    return bool(node.report()["missing_features"])

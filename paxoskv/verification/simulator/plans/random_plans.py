"""Draws the plan of a seed: a random subset of the faults at random rates, and often constants that are too small.

Source: swarm testing: a run with few kinds of faults gets further into their consequences than one with all of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random
from typing import Any

from paxoskv.verification.simulator.faults import CATALOGUE
from paxoskv.verification.simulator.faults.overload import OVERLOAD, overload_plan
from paxoskv.verification.simulator.faults.slowness import SLOWNESS, slow_plan
from paxoskv.verification.simulator.plans.changing_members import MADE, RUINOUS, perhaps_with_members
from paxoskv.verification.simulator.plans.knobs import KNOBS, TICK, TICKS_S
from paxoskv.verification.simulator.plans.large_values import BANDWIDTH, perhaps_with_bulk
from paxoskv.verification.simulator.plans.plan import FaultEvent, Plan
from paxoskv.verification.simulator.plans.quota import perhaps_with_quota
from paxoskv.verification.simulator.plans.read_leases import perhaps_with_leases
from paxoskv.verification.simulator.plans.slow_commands import LONG_SLOTS, perhaps_with_long_slots
from paxoskv.verification.simulator.workloads import restricted_users, sessionless_clients

ALL = tuple(CATALOGUE)

_KINDS_WANTED = 4
"""If at most this many kinds are requested, every seed gets all of them."""

_RUINOUS = tuple(name for name, one in CATALOGUE.items() if RUINOUS & {*one.ids.split()})

_EASILY_SEEN = ("kill", "power loss", "isolate", "one way", "duel")
"""The faults that the diagram of a small run can show."""


_INTRICATE = ("late promises", "rotten votes", "overtaken leader")

SAFETY_S = (4.0, 8.0, 12.0)
"""The possible lengths of the fault phase."""


def draw(seed: int, nodes: int | None = None, kinds: Sequence[str] = ALL) -> Plan:
    """Return the plan of a seed.

    nodes: 3 or 5; by the seed if None. kinds: the faults to choose from; none for a calm run.
    """
    if tuple(kinds) == (SLOWNESS,):
        return slow_plan(draw(seed, nodes))
    if tuple(kinds) == (OVERLOAD,):
        return overload_plan(draw(seed, nodes))
    rng = Random(f"{seed}/plan")
    nodes = nodes or rng.choice((3, 3, 3, 5))
    safety_s = rng.choice(SAFETY_S)
    tiny = rng.random() < 0.7
    programs = rng.choice((1, 2, 3, 3, 4))
    settings = _settings(rng, nodes, tiny)
    forced = _forced(rng) if tiny and rng.random() < 0.4 else {}
    tick_s = rng.choice(TICKS_S)
    knobs = (_knobs(rng) if tiny else {}) | (_small_parts() if forced else {})
    plan = Plan(
        seed=seed,
        nodes=nodes,
        safety_s=safety_s,
        settings=settings,
        forced=forced,
        limits=_limits(rng) if tiny else {},
        knobs={TICK: tick_s, **knobs, **_life(seed), **_large_state(seed), **_pipelining(seed), **_skimming(seed)},
        mood={"base_s": rng.choice((0.00005, 0.0005)), "delay_s": rng.choice((0.0001, 0.001, 0.005))},
        habits=_habits(rng, safety_s / programs) | _locks(seed) | _queues(seed),
        programs=programs,
        turn_s=rng.choice((0.0, 0.00005, 0.002)),
        sync_s=rng.choice((0.0001, 0.0005, 0.005)),
        kernel_bytes=rng.choice((200, 4_000) if forced else (200, 4_000, 1 << 16, 1 << 16)),
        ending=rng.getrandbits(32),
        users=bool(kinds)
        and restricted_users.are_wanted(seed),  # enabling them ends sessions; a calm run must lose none
        sessionless=bool(kinds) and (sessionless_clients.are_wanted(seed) or restricted_users.are_wanted(seed)),
        upgraded=Random(f"{seed}/upgraded").random() < 0.3,
        events=_events(rng, safety_s, _theme(rng, kinds)),
    )
    plan = _perhaps_large(_perhaps_distant(plan)) if tuple(kinds) == ALL else plan
    plan = perhaps_with_bulk(perhaps_with_leases(plan, () if tuple(kinds) == ALL else kinds), kinds)
    plan = perhaps_with_long_slots(perhaps_with_members(plan, kinds, _RUINOUS), kinds)
    return _fit_transfers(perhaps_with_quota(plan) if kinds else plan)


def _fit_transfers(plan: Plan) -> Plan:
    """Keep what is sent ahead within a forced queue. On a real link, the window starts far below any allowed queue."""
    if (queue_bytes := plan.forced.get("peer_queue_bytes_max")) is None:
        return plan
    part_bytes = plan.knobs["paxoskv.node.state.checkpoint_sender.PART_BYTES_MAX"]
    knobs = {
        "paxoskv.net.peers.transfer_send_window.AHEAD_BYTES_MAX": queue_bytes // 4,
        "paxoskv.node.state.checkpoint_transfer_pacing.PART_SCALE_MAX": queue_bytes // 2 // part_bytes,
    }
    return replace(plan, knobs=plan.knobs | knobs)


def _perhaps_distant(plan: Plan) -> Plan:
    """Give some runs links on which slots and reads overlap, and locks and leases that are renewed early there."""
    rng = Random(f"{plan.seed}/distance")
    if rng.random() >= 0.4 or plan.kernel_bytes < 1_000:  # so small a window would let a long link carry almost nothing
        return plan
    mood = plan.mood | {"base_s": rng.choice((0.003, 0.008))}
    return replace(plan, mood=mood, habits=plan.habits | {"locks": 0.1, "holders": rng.choice((0, 2))})


def _perhaps_large(plan: Plan) -> Plan:
    """Let some runs treat votes, replies, revisions and leases as large, and sessions as full."""
    if Random(f"{plan.seed}/large").random() >= 0.25:
        return plan
    knobs = {
        "paxoskv.paxos.acceptor.NAMED_BYTES_MIN": 1,
        "paxoskv.paxos.leader.NAMED_BYTES_MIN": 1,
        "paxoskv.kv.state.reply_cache.SHARED_BYTES_MIN": 2,
        # as in production, no transaction of plain puts has more keys
        "paxoskv.kv.history.revision_segments.BULK_KEYS_MAX": 4,
        "paxoskv.kv.state.store.BULK_KEYS_MAX": 1,
    }
    return replace(plan, knobs=plan.knobs | knobs, limits=plan.limits | {"session_replies_max": 2})


def _settings(rng: Random, nodes: int, tiny: bool) -> dict[str, Any]:
    timeout_s = rng.choice((0.2, 0.4, 0.4, 0.8, 0.8))
    settings: dict[str, Any] = {
        "election_timeout_s": timeout_s,
        "heartbeat_s": timeout_s / rng.choice((4, 8)),
        "election_jitter_s": timeout_s / 2,
        "session_idle_s": rng.choice((600.0, 600.0, 600.0, 3.0, 1.0)),
        "scrub_s": rng.choice((0.0, 0.3, 1.0, 3.0)),
        "leases_max": rng.choice((2, 50_000, 50_000)),
        "history_events_max": rng.choice((16, 64, 100_000)),
    }
    if tiny:
        settings["window"] = rng.choice((1, 1, 2, 4, 16))
        settings["batch_commands_max"] = rng.choice((1, 1, 2, 4096))
        settings["requests_in_flight_max"] = rng.choice((1, 2, 1024))
    if nodes == 5 and rng.random() < 0.4:
        settings["phase2_quorum"] = rng.choice((2, 4))
    return settings


def _forced(rng: Random) -> dict[str, int]:
    """Bounds so small that a configuration would not allow them; the queue of a peer still holds any one message."""
    return {"bytes_in_flight_max": rng.choice((60, 300)), "peer_queue_bytes_max": rng.choice((2_000, 6_000))}


def _limits(rng: Random) -> dict[str, int]:
    """Limits of what one command may do, so small that they are met."""
    choices = {
        "lease_keys_max": (1, 2),
        "expiry_keys_max": (1, 3),
        "command_keys_max": (2, 5),
        "reply_bytes_max": (100, 300),
        "grown_value_bytes_max": (60, 300),
    }
    return {name: rng.choice(values) for name, values in choices.items() if rng.random() < 0.4}


def _small_parts() -> dict[str, float]:
    """Return sizes for the parts of Promise and Learn that fit into such a queue, as a real configuration ensures."""
    return {name: min(values) for name, values in KNOBS.items() if name.endswith(".PART_BYTES_MAX")}


def _knobs(rng: Random) -> dict[str, float]:
    share = rng.choice((0.1, 0.4))
    return {name: rng.choice(values) for name, values in KNOBS.items() if rng.random() < share}


def _life(seed: int) -> dict[str, float]:
    """Make most runs write a checkpoint every few slots."""
    rng = Random(f"{seed}/life")
    growth = "paxoskv.node.state.checkpoint_schedule.GROWTH_BYTES_MIN"
    return {growth: rng.choice(KNOBS[growth])} if rng.random() < 0.7 else {}


def _large_state(seed: int) -> dict[str, float]:
    """Let some runs treat the state as large, always or at times: a node then writes beside one checkpoint only."""
    rng = Random(f"{seed}/large state")
    return {"paxoskv.storage.checkpoints.LARGE_BYTES": rng.choice((1, 1, 3_000))} if rng.random() < 0.4 else {}


def _pipelining(seed: int) -> dict[str, float]:
    """Let half of the runs keep several batches in flight, which otherwise takes hundreds of clients."""
    return {"paxoskv.node.keys.proposals.PIPELINED_COMMANDS": 1} if Random(f"{seed}/pipelining").random() < 0.5 else {}


def _skimming(seed: int) -> dict[str, float]:
    """Let some runs treat the journal as large: a node then starts without verifying the values of chosen slots."""
    return {"paxoskv.storage.journal.SKIMMED_BYTES_MIN": 1} if Random(f"{seed}/skimming").random() < 0.3 else {}


def _queues(seed: int) -> dict[str, float]:
    """Let the programs of some runs use a queue."""
    return {"queues": 0.1} if Random(f"{seed}/queues").random() < 0.25 else {}


def _locks(seed: int) -> dict[str, float]:
    """Let the programs of some runs take and release locks."""
    return {"locks": 0.1} if Random(f"{seed}/locks").random() < 0.25 else {}


def _habits(rng: Random, seconds: float) -> dict[str, Any]:
    workers = rng.randrange(1, 5)
    return {
        "workers": workers,
        "think_s": seconds * workers / rng.choice((80, 200, 400)),
        "keys": rng.choice((1, 2, 4, 8)),
        "timeout_s": rng.choice((0.5, 2.0, 5.0)),
        "cancel": rng.choice((0.0, 0.0, 0.1)),
        "onlookers": rng.choice((0, 1, 1, 2)),
        "holders": rng.choice((0, 0, 1)),
    }


def _theme(rng: Random, kinds: Sequence[str]) -> Sequence[str]:
    """Return the kinds for a run: all of them, or only one that takes several steps and needs to be undisturbed."""
    intricate = [kind for kind in _INTRICATE if kind in kinds]
    return (rng.choice(intricate),) if intricate and rng.random() < 0.2 else kinds


def _events(rng: Random, safety_s: float, kinds: Sequence[str]) -> tuple[FaultEvent, ...]:
    """Choose kinds, then times for each of them."""
    share = max(rng.choice((0.08, 0.2, 0.5)), min(1.0, _KINDS_WANTED / max(1, len(kinds))))
    eager = rng.choice((0.5, 1.0, 2.5)) * (1 if share < 0.4 else 0.5)
    events = []
    for kind in kinds:
        if kind not in (BANDWIDTH, LONG_SLOTS, OVERLOAD, SLOWNESS, *MADE) and rng.random() < share:
            per_s = CATALOGUE[kind].per_minute / 60 * eager * rng.choice((0.3, 1.0, 2.0))
            at_s = rng.expovariate(per_s)
            while at_s < safety_s:
                events.append(FaultEvent(round(at_s, 6), kind, rng.getrandbits(32)))
                at_s += rng.expovariate(per_s)
    return tuple(sorted(events))


def draw_small(seed: int, nodes: int | None, kinds: Sequence[str], operations: int) -> Plan:
    """Return the plan of a run that is short enough to be drawn: one program, `operations` mostly writes, few faults.

    nodes: 3 if None. kinds: the faults to choose from; of all of them, those that are easily seen.
    """
    rng = Random(f"{seed}/small plan")
    chosen = _EASILY_SEEN if tuple(kinds) == ALL else kinds
    think_s = 0.3
    busy_s = 1.0 + think_s * operations
    events = [
        FaultEvent(round(rng.uniform(0.8, busy_s), 6), rng.choice(chosen), rng.getrandbits(32))
        for _ in range(rng.choice((1, 1, 2)) if chosen else 0)
    ]
    return Plan(
        seed=seed,
        nodes=nodes or 3,
        safety_s=busy_s + 4.0,
        settings={"election_timeout_s": 0.4, "heartbeat_s": 0.1, "election_jitter_s": 0.2},
        knobs={TICK: max(TICKS_S)},
        mood={"base_s": 0.001, "delay_s": 0.002},
        habits={"workers": 1, "think_s": think_s, "keys": 2, "operations_max": operations, "reads": 0.1},
        programs=1,
        ending=rng.getrandbits(32),
        events=tuple(sorted(events)),
    )

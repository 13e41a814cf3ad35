"""The description of one run, as plain data. It is drawn from a seed, saved in a file, and reduced by the shrinker."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from typing import Any, NamedTuple

FORMAT = 1


class FaultEvent(NamedTuple):
    """One fault of the catalogue at a time. It has its own seed, so that other faults do not change what it draws."""

    at_s: float
    kind: str
    seed: int


@dataclass(frozen=True, slots=True)
class Plan:
    """seed: of network, disks, clients and all other random choices.

    settings: of `NodeConfig`, the same for every node; `forced` ones go beyond what it allows, to make bounds tiny.
    limits: of the state machine, those that a configuration does not name.
    knobs: constants of `plans.knobs`. mood: of every link, fields of `links.LinkFaults`.
    programs: how many client processes. habits: of each, fields of `client.WorkloadMix`.
    users: whether permissions are enforced after a while.
    sessionless: whether there are callers whose requests the nodes repeat, as for etcd's clients.
    upgraded: whether an earlier release has founded the cluster, so that a rollback to it is possible.
    replacements: an orchestrator deploys embedded replicas until it has used so many new numbers.
    safety_s: simulated seconds in which faults are injected. ending: seed of what is healed afterwards.
    """

    seed: int
    nodes: int
    safety_s: float
    settings: dict[str, Any] = field(default_factory=dict)
    forced: dict[str, int] = field(default_factory=dict)
    limits: dict[str, int] = field(default_factory=dict)
    knobs: dict[str, float] = field(default_factory=dict)
    mood: dict[str, Any] = field(default_factory=dict)
    habits: dict[str, Any] = field(default_factory=dict)
    programs: int = 2
    turn_s: float = 0.0
    sync_s: float = 0.0003
    kernel_bytes: int = 1 << 16
    ending: int = 0
    users: bool = False
    sessionless: bool = False
    upgraded: bool = False
    replacements: int = 0
    events: tuple[FaultEvent, ...] = ()

    def to_json(self) -> str:
        """Return the plan as a document that a person can read and cut down by hand."""
        return json.dumps({"format": FORMAT, **asdict(self)}, indent=1)

    @classmethod
    def from_json(cls, text: str) -> Plan:
        """Return the plan in a document. Raises: ValueError if it is none of this format."""
        fields = json.loads(text)
        if not isinstance(fields, dict) or fields.pop("format", None) != FORMAT:
            raise ValueError(f"not a simulation plan of format {FORMAT}")
        try:
            events = tuple(FaultEvent(*event) for event in fields.pop("events"))
            return cls(**fields, events=events)
        except (TypeError, KeyError) as error:
            raise ValueError(f"not a simulation plan: {error}") from None

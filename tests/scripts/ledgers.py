"""Lets the judge of the endurance step decide on a list of events."""

from __future__ import annotations

from scripts.endurance.events import Counted, Raised, Rested
from scripts.endurance.judge import Ledger, Outage

OUTAGES = [Outage(10, 12)]
IN_DOUBT = Raised("w", 9, 11, "OutcomeUnknown", "", is_documented=True, is_in_doubt=True)


def faults_of(events, outages=OUTAGES):
    ledger = Ledger()
    ledger.expect(sum(isinstance(event, Rested) for event in events), float("inf"))
    for event in events:
        ledger.add(event)
    return [*ledger.faults_so_far(outages, 0), *ledger.faults_at_end(outages)]


def counted(*numbers):
    return [Counted("w", "count", number) for number in numbers]

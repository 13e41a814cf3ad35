"""The worker of the queue of orders. Any number of them may run."""

import signal
import sys
import time

from django.core.management.base import BaseCommand
from shop.store import kv

import paxoskv


def ship_next_order():
    claim = paxoskv.sync.Queue(kv, "orders").claim()
    with claim as order:
        claim.finish([paxoskv.ops.put(f"shipped/{order.number}", order.value)])


class Command(BaseCommand):
    help = "Ships orders until it is stopped."

    def handle(self, **options):
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # This gives a claimed order back at once.
        while True:
            try:
                ship_next_order()
            except (paxoskv.Unavailable, paxoskv.Overloaded, paxoskv.OutcomeUnknown, paxoskv.LeaseLost) as error:
                self.stderr.write(f"trying again: {error}")
                time.sleep(1)

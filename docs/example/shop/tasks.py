"""The shop's tasks. `python manage.py work` runs them."""

from django.tasks import task

import paxoskv
from shop.backend import queue


@task
def ship(customer):
    item = queue().current_item()  # Give `item.id` to the carrier as an idempotency key.
    item.then.append(paxoskv.ops.put(f"shipped/{item.number}", customer))

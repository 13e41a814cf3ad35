"""The shop's tests. `python manage.py test` runs them, and needs no cluster."""

import tempfile
import time
from datetime import timedelta
from unittest import mock

from django.db import transaction
from django.test import TestCase
from django.utils import timezone

import paxoskv.testing
from shop.backend import queue
from shop.jobs import jobs, nightly, report
from shop.store import config, kv
from shop.tasks import ship


class ViewTests(TestCase):
    def setUp(self):
        self.enterContext(paxoskv.testing.redirect())

    def test_settings_are_live(self):
        config.update(greeting="welcome")
        self.assertContains(self.client.get("/"), "welcome")

    def test_orders_are_limited_and_shipped(self):
        config.update(orders_max=1)
        with self.captureOnCommitCallbacks(execute=True):
            assert [self.client.post("/order/ana").status_code for _ in range(2)] == [201, 403]
        assert queue().run_ready() == 1
        assert [entry.value for entry in kv.scan("shipped/")] == [b"ana"]

    def test_a_customer_places_one_order_at_a_time(self):
        with paxoskv.sync.Lock(kv, "carts/ana"):
            assert self.client.post("/order/ana").status_code == 409


class TaskTests(TestCase):
    def setUp(self):
        self.enterContext(paxoskv.testing.redirect())

    def test_an_order_for_tomorrow(self):
        tomorrow = timezone.now() + timedelta(days=1)
        with self.captureOnCommitCallbacks(execute=True):
            ship.using(run_after=tomorrow).enqueue("ana")
        assert queue().run_ready() == 0
        assert queue().run_ready(until=tomorrow) == 1

    def test_nothing_is_shipped_after_a_rollback(self):
        with self.captureOnCommitCallbacks(execute=True), transaction.atomic():
            ship.enqueue("ana")
            transaction.set_rollback(True)
        assert queue().run_ready() == 0


class JobTests(TestCase):
    def setUp(self):
        self.enterContext(paxoskv.testing.redirect())

    def test_one_run_a_night(self):
        assert jobs["nightly"].run(nightly)
        assert not jobs["nightly"].run(nightly)
        with mock.patch("time.time", return_value=time.time() + 25 * 3600):
            assert jobs["nightly"].run(nightly)

    def test_the_report_counts_shipped_orders(self):
        with tempfile.NamedTemporaryFile("r") as file:
            config.update(report_file=file.name)
            kv.put("shipped/1", "ana")
            jobs["report"].run(report)
            assert file.read().endswith(" 1 shipped\n")

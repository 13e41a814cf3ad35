"""Starts a worker of Celery. Its child processes run no exit handlers, so Celery's signals stop the jobs."""

import os

from celery import Celery, signals
from shop.jobs import jobs

import paxoskv

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "mysite.settings")
app = Celery("mysite")
app.autodiscover_tasks()


@signals.worker_process_init.connect
def start(**_):
    jobs.start()


@signals.worker_process_shutdown.connect
def stop(**_):
    paxoskv.sync.close_all()

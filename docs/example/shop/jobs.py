"""The scheduled jobs. Every web worker keeps the schedules, and one of them runs each job."""

from django.core.management import call_command

import paxoskv
from shop.store import config, kv

jobs = paxoskv.sync.Scheduler(kv)


@jobs.job("nightly", cron="30 3 * * *", timezone="Europe/Berlin")
def nightly():
    call_command("clearsessions")  # your work goes here


@jobs.job("report", cron="*/5 * * * *")
def report():
    shipped = kv.count("shipped/").key_count
    with open(config.current.report_file, "a") as file:
        file.write(f"{jobs['report'].due.isoformat()} {shipped} shipped\n")

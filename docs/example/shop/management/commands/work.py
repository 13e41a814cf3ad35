"""The worker of Django's tasks. Any number of them may run."""

from django.core.management.base import BaseCommand, CommandError
from django.tasks import DEFAULT_TASK_QUEUE_NAME, default_task_backend
from django.utils.module_loading import autodiscover_modules
from shop.backend import queue


class Command(BaseCommand):
    help = "Runs the tasks that each application has in its tasks.py, until SIGTERM or Ctrl-C."

    def add_arguments(self, parser):
        parser.add_argument("--queue", default=DEFAULT_TASK_QUEUE_NAME, help="One of the backend's QUEUES.")
        parser.add_argument("--threads", type=int, default=8, help="How many tasks run at a time.")

    def handle(self, **options):
        if options["queue"] not in default_task_backend.queues:
            raise CommandError(f"there is no queue {options['queue']!r}: add it to QUEUES in the setting TASKS")
        autodiscover_modules("tasks")
        queue(options["queue"]).run_forever(limit=options["threads"])

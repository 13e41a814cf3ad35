"""A backend for `django.tasks`. A task that fails is tried again, and finally parked. No result is stored."""

import inspect
import os
import socket
import threading
import traceback
import uuid
from dataclasses import replace
from datetime import datetime
from functools import partial

from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.tasks import DEFAULT_TASK_QUEUE_NAME, TaskContext, TaskResult, TaskResultStatus, signals
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TaskError
from django.utils import timezone

import paxoskv
from shop.store import quick

MAX_ATTEMPTS = 10

# Django makes a backend for each thread, so the module keeps what they share.
_lock = threading.RLock()
_queues = {}
_registered = {}


def queue(name=DEFAULT_TASK_QUEUE_NAME):
    """Return the `Tasks` behind one of the backend's QUEUES."""
    with _lock:
        if name not in _queues:
            _queues[name] = paxoskv.sync.Tasks(quick, f"tasks/{name}", max_attempts=MAX_ATTEMPTS)
        return _queues[name]


class Backend(BaseTaskBackend):
    supports_defer = True
    supports_async_task = True

    def __init__(self, alias, params):
        super().__init__(alias, params)
        if not self.queues:
            raise ImproperlyConfigured("QUEUES in the setting TASKS is empty: list the queues that have workers")

    def validate_task(self, task):
        """Register a task, because Django calls this for each `@task`. A worker never imports what an item names."""
        super().validate_task(task)
        with _lock:
            for name in self.queues:
                if (name, task.module_path) not in _registered:
                    run = partial(_run, task, name)
                    _registered[name, task.module_path] = queue(name).task(run, name=task.module_path)

    def enqueue(self, task, args, kwargs):
        """Put the call once the database has committed, so that the worker finds the rows of this transaction."""
        self.validate_task(task)
        result = _new_result(task, uuid.uuid4().hex, timezone.now(), args, kwargs)
        _check_arguments(task, args, kwargs)
        call = _registered[task.queue_name, task.module_path].call(
            result.id, result.enqueued_at, result.args, result.kwargs
        )

        def put():
            queue(task.queue_name).put(call, at=task.run_after and _with_zone(task.run_after))
            signals.task_enqueued.send(Backend, task_result=result)

        transaction.on_commit(put)
        return result


def _run(task, queue_name, result_id: str, enqueued_at: datetime, args: list, kwargs: dict):
    """Make one attempt, and send Django's signals for it. A failed attempt sends `task_finished` too."""
    try:
        _check_arguments(task, args, kwargs)
    except TypeError as error:  # The call may be one of another release, whose workers can run it.
        raise paxoskv.Retry(f"this worker's {task.module_path} does not fit the call: {error}") from None
    now, attempts = timezone.now(), queue(queue_name).current_item().attempts
    result = replace(
        _new_result(task.using(queue_name=queue_name), result_id, enqueued_at, args, kwargs),
        status=TaskResultStatus.RUNNING,
        started_at=now,
        last_attempted_at=now,
        # Django counts the attempts by this list. The earlier workers are not known.
        worker_ids=[""] * (attempts - 1) + [f"{socket.gethostname()}:{os.getpid()}"],
    )
    signals.task_started.send(Backend, task_result=result)
    try:
        task.call(*[TaskContext(task_result=result)] * task.takes_context, *args, **kwargs)
    except paxoskv.Retry:
        raise
    except Exception as error:
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        result.errors.append(TaskError(exception_class_path=path, traceback=traceback.format_exc()))
        _finish(result, TaskResultStatus.FAILED)
        raise
    _finish(result, TaskResultStatus.SUCCESSFUL)


def _finish(result, status):
    """An error of a receiver is only logged, or work that has succeeded would run again."""
    signals.task_finished.send_robust(Backend, task_result=replace(result, status=status, finished_at=timezone.now()))


def _check_arguments(task, args, kwargs):
    """Raise a TypeError unless the function takes these arguments. A decorator may fill in further ones."""
    inspect.signature(task.func, follow_wrapped=False).bind(*[None] * task.takes_context, *args, **kwargs)
    inspect.signature(task.func).bind_partial(*[None] * task.takes_context, *args, **kwargs)


def _with_zone(time):
    return timezone.make_aware(time) if timezone.is_naive(time) else time


def _new_result(task, result_id, enqueued_at, args, kwargs):
    return TaskResult(
        task=task,
        id=result_id,
        status=TaskResultStatus.READY,
        enqueued_at=enqueued_at,
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=args,
        kwargs=kwargs,
        backend=task.backend,
        errors=[],
        worker_ids=[],
    )

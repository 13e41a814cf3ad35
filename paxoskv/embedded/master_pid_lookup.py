"""Finds the master process of the server that runs this worker. The node runs while that master lives."""

from __future__ import annotations

import os
import sys
import threading
import traceback

from paxoskv.node.settings import ConfigError

_WORKER_MODULES = ("gunicorn.workers.", "uvicorn._subprocess", "billiard.pool")
"""The code in which the main thread of a worker process runs. billiard is Celery's pool of processes.

These servers mark a worker in no other way. An imported module proves nothing, because the master has it too.
"""


def master_pid() -> int:
    """Return the process id of the server that replaces this worker at a reload, or 0 if there is none."""
    is_worker = any(name.startswith(_WORKER_MODULES) for name in _modules_of_main_thread())
    return _uwsgi_master() or (os.getppid() if is_worker else 0)


def refuse_uwsgi_master() -> None:
    """Raises: ConfigError in the master of uWSGI. It runs no threads, and its workers cannot use its client."""
    if _uwsgi_master() == os.getpid():
        raise ConfigError(
            "the client was opened in the master of uWSGI, before the workers were forked: start uWSGI with"
            " --lazy-apps, or open the client in a function with @postfork"
        )


def _uwsgi_master() -> int:
    masterpid = getattr(sys.modules.get("uwsgi"), "masterpid", None)
    return 0 if masterpid is None else int(masterpid())


def _modules_of_main_thread() -> list[str]:
    """gevent gives the main thread another identity, but then the caller runs in it."""
    frame = sys._current_frames().get(threading.main_thread().ident or 0) or sys._getframe()
    return [str(one.f_globals.get("__name__")) for one, _ in traceback.walk_stack(frame)]

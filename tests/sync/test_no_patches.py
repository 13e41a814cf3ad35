"""A program without gevent, eventlet or uWSGI gets no patch from either client."""

import subprocess
import sys

import pytest

START = """
import asyncio, concurrent.futures.process, concurrent.futures.thread, dataclasses, gc, logging, multiprocessing.util
import signal, ssl, sys, threading
import msgspec  # It imports typing_extensions if that is installed, which replaces two helpers of `typing`.

@dataclasses.dataclass
class Config:
    size: int = 1

    def __post_init__(self):
        logging.warning("validated")

def snapshot():
    '''Return every function, class and lock of the loaded modules and of their classes, and the global hooks.'''
    owners = [module for name, module in sys.modules.items() if name != "__main__"]
    owners += [value for module in owners for value in vars(module).values() if isinstance(value, type)]
    owners += logging.root.handlers
    found = {
        (id(owner), name): value
        for owner in owners
        for name, value in {**vars(owner), "__class__": type(owner)}.items()
        if callable(value) or isinstance(value, (property, classmethod, type(threading.RLock())))
    }
    hooks = sys.gettrace(), sys.getprofile(), gc.get_threshold(), [*gc.callbacks, *sys.meta_path]
    return found | {"hooks": hooks, "SIGTERM": signal.getsignal(signal.SIGTERM)}

def report():
    now = snapshot()
    print([key for key, value in before.items() if now.get(key) != value])

logging.basicConfig()
before = snapshot()
import paxoskv
"""
BLOCKING = """
with paxoskv.sync.connect(sys.argv[1], timeout_s=60) as kv:
    kv.put("config/unknown", "The client warns of this key.")
    jobs, ran = paxoskv.sync.Scheduler(kv), threading.Event()
    jobs.job("job", period_s=1, real_thread=True)(ran.set)
    with jobs, paxoskv.sync.Settings(kv, "config/", Config), paxoskv.sync.Lock(kv, "lock"), kv.watch("k"):
        ran.wait()
        report()
"""
ASYNCIO = """
async def main():
    async with paxoskv.connect(sys.argv[1], timeout_s=60) as kv:
        await kv.put("config/unknown", "The client warns of this key.")
        jobs, ran = paxoskv.Scheduler(kv), threading.Event()
        jobs.job("job", period_s=1)(ran.set)
        async with jobs, paxoskv.Settings(kv, "config/", Config), paxoskv.Lock(kv, "lock"), kv.watch("k"):
            await asyncio.to_thread(ran.wait)
            report()

asyncio.run(main())
"""
PATCH = """
logging.Handler.createLock = lambda self: None
report()
"""


@pytest.mark.parametrize("program", [BLOCKING, ASYNCIO], ids=["blocking", "asyncio"])
def test_a_plain_program_gets_no_patch(node, program):
    command = [sys.executable, "-c", START + program + PATCH, node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stderr
    by_the_client, by_the_program = done.stdout.splitlines()
    assert by_the_client == "[]"
    assert "createLock" in by_the_program, "the snapshot shows a patch"

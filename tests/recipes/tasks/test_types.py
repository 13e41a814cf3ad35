"""A type checker finds each wrong use of a task, and accepts the right ones."""

import re
import subprocess
import sys

from tests.manual import ROOT

PROGRAM = """
from dataclasses import dataclass
from typing import assert_type

import paxoskv


@dataclass
class Order:
    number: int


tasks = paxoskv.Tasks(paxoskv.connect(), "mail")
blocking = paxoskv.sync.Tasks(paxoskv.sync.connect(), "mail")


@tasks.task
async def send(to: str, order: Order, *, urgent: bool = False) -> int:
    return tasks.current_item().number


@blocking.task(name="old", max_attempts=3)
def ship(order: Order) -> str:
    return blocking.current_item().id


async def use() -> None:
    await tasks.put(send.call("ana", Order(1), urgent=True))
    assert_type(await send("ana", Order(1)), int)
    assert_type(await tasks.run_ready(), int)
    blocking.put_all([ship.call(order=Order(1))])
    assert_type(ship(Order(1)), str)
    blocking.run_forever(limit=16)
    send.call("ana")  # wrong
    send.call(7, Order(1))  # wrong
    send.call("ana", Order(1), True)  # wrong
    send.call("ana", Order(1), urgnet=True)  # wrong
    await tasks.put(send("ana", Order(1)))  # wrong
    await send("ana", 1)  # wrong
    ship.call("ana")  # wrong
    ship.call()  # wrong
    blocking.run_forever(ship)  # wrong
"""


def test_mypy_finds_exactly_the_wrong_calls(tmp_path):
    (program := tmp_path / "calls.py").write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", str(program)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=600, check=False)
    wrong = {number for number, line in enumerate(PROGRAM.splitlines(), 1) if line.endswith("# wrong")}
    assert set(map(int, re.findall(r"calls\.py:(\d+): error", done.stdout))) == wrong, done.stdout + done.stderr

"""Other versions that nodes can run: the next one, and any that is installed."""

from __future__ import annotations

from paxoskv.aio import Client
from paxoskv.client.transport.reply_validation import reply_to
from paxoskv.internal.python_command import module_command
from paxoskv.kv.operations import INCR
from paxoskv.launcher.process import Build
from paxoskv.verification.testbed.fake_next_version import TALLY

NEXT: Build = module_command("paxoskv.verification.testbed.fake_next_version")


def installed_for(python: str) -> Build:
    """Return the version that is installed for an interpreter, ignoring the current directory."""
    return python, "-P", "-m", "paxoskv"


async def tally(kv: Client, key: bytes) -> int:
    """Add 1 with an operation that only NEXT has. Raises: BadRequest or Unavailable while a member is older."""
    _, (_, _, _, number) = await kv._write_keys((TALLY, key), reply_to(INCR))
    return int(number)

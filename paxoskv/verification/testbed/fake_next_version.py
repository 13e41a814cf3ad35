"""A simulated next version: this one with an additional operation.

Run it with `python -m paxoskv.verification.testbed.fake_next_version node ...`. It tests how members handle an
operation that they do not know yet (P35). Only a process started in this way has the operation. Importing this module
changes nothing.
"""

# Annotations are evaluated at once: when the decoder reads them, another module is `__main__`.
import runpy
from typing import Final

from paxoskv.kv import command_schema
from paxoskv.kv.apply import execution
from paxoskv.kv.apply.atomic_change import StoreChange
from paxoskv.kv.operations import INCR

TALLY: Final = 250
FEATURE: Final = "tallies of the testbed"


class Tally(command_schema.Operation, tag=TALLY, kw_only=True):
    """Add 1 to the number that a key holds. Reply: the sum."""

    name, effect, reply, feature = "tally", "count", (command_schema.Signed,), FEATURE
    key: command_schema.Key


def _tally(change: StoreChange, operation: Tally) -> int:
    number: int = execution._OPERATIONS[INCR](change, command_schema.Incr(key=operation.key, delta=1))
    return number


def main() -> None:
    """Run the command line of this process, with that operation in every table."""
    vars(command_schema)["Step"] |= command_schema.register(Tally)
    execution._OPERATIONS[TALLY] = _tally
    runpy.run_module("paxoskv", run_name="__main__", alter_sys=True)  # it imports the rest, which reads the tables


if __name__ == "__main__":
    main()

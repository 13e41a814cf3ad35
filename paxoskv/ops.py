"""The operations and compares of transactions. This is `paxoskv.client.ops` under the name that programs import."""

import sys

from paxoskv.client import ops
from paxoskv.client.ops import *  # noqa: F403  # for type checkers

sys.modules[__name__] = ops

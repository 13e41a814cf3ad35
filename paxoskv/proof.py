"""Keeps `paxoskv.proof.checker.events` importable. The help of `check` gave that name up to 0.7.0."""

import sys

from paxoskv.verification import checker
from paxoskv.verification.checker import events

sys.modules[f"{__name__}.checker"] = checker
sys.modules[f"{__name__}.checker.events"] = events

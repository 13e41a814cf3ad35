"""The linearizability checker for histories of client operations.

    writer = HistoryWriter(stream)                              # records, and writes JSON Lines
    client = writer.new_process()
    writer.invoke(client, "put", b"a", b"1", time_ns=clock())   # before the request leaves
    writer.ok(client, time_ns=clock(), revision=4, slot=9)      # after the answer came
    verdict = judge(writer.operations())                        # or judge(read_history(path))
    verdict.linearizable                                        # True, False, or None: undecided

A history is linearizable if each operation can be assigned an instant between its invocation and its completion, such
that running the operations in that order gives the recorded results. An operation with an unknown outcome (`info`, or
never completed) may take effect at any later time, or never. Keys start absent. `paxoskv.verification.checker.events`
defines the format.

Each key is checked separately, except that keys linked by transactions are checked together. The checker first searches
for a valid order. If it finds none, it tracks all possible configurations until none remains. It shrinks a violation to
the few conflicting operations. If replies have revisions and slots, it also checks their order across all keys. A
linearizable history can still have wrong revisions, so use `verdict.acceptable`.

The checker never guesses. True means that an order was verified independently of the search, or that the search was
exhaustive. If the budget runs out, the verdict is None. It imports no server code, so it cannot share the server's
bugs.

Where to start reading: `judge` (the entry point).

- Histories: `events`, `history`.
- The specification, and the check of a given order: `model`.
- The two searches: `depth_first_search` and `state_set_search`. `unknown_outcomes` prunes them.
- Revision order: `revision_order`.
- Explaining a violation: `shrink`, `counterexample`, `formatting`, `html_report`.
"""

from __future__ import annotations

from paxoskv.verification.checker.counterexample import Counterexample
from paxoskv.verification.checker.events import BadEvent, BadOrder, HistoryError, Step, Txn, TxnOutcome
from paxoskv.verification.checker.history import HistoryWriter, Operation, parse_history, read_history
from paxoskv.verification.checker.html_report import verdict_page
from paxoskv.verification.checker.judge import BUDGET_STEPS, KeyVerdict, Verdict, judge, verdict_document
from paxoskv.verification.checker.revision_order import RevisionReport

__all__ = [
    "BUDGET_STEPS",
    "BadEvent",
    "BadOrder",
    "Counterexample",
    "HistoryError",
    "HistoryWriter",
    "KeyVerdict",
    "Operation",
    "RevisionReport",
    "Step",
    "Txn",
    "TxnOutcome",
    "Verdict",
    "judge",
    "parse_history",
    "read_history",
    "verdict_document",
    "verdict_page",
]

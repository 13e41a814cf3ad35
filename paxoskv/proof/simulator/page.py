"""The page of one small run: its sequence diagram, and how to read it."""

from __future__ import annotations

from paxoskv.proof.report.document import Report, Section, Text
from paxoskv.proof.report.viewer import render
from paxoskv.proof.simulator.chronicle import Chronicle
from paxoskv.proof.simulator.diagram import Diagram
from paxoskv.proof.simulator.run import Result

GUIDE = (
    "In phase 1, a node asks for promises (prepare, 1a) and receives them (promise, 1b). It leads once a quorum has "
    "promised. A ballot such as 2.3 is round 2 of node 3.",
    "In phase 2, the leader asks for votes in a slot (accept, 2a) and receives them (accepted, 2b). A value is chosen "
    "once a quorum has voted for it.",
    "Time runs down. A thick line is a leader, and a dashed line is a node that is down. A number on a line is a slot "
    "that the node knows to be chosen; it is filled at the first node to know. Heartbeats are shown only if they bring "
    'news. "paxoskv docs rules" prints the rules that are cited.',
)


def life_page(chronicle: Chronicle, result: Result) -> str:
    """Return the page of a recorded run."""
    verdict = "no rule was broken" if result.passed else f"a rule was broken: {result.violation}"
    facts = {"nodes": str(len(chronicle.nodes)), "slots chosen": str(len(chronicle.chosen))}
    end = Text("The picture ends here. The run continued: all faults were healed, and clients had to make progress.")
    sections = [
        Section("How to read the picture", [Text(text) for text in GUIDE]),
        Section("Messages", [Diagram(chronicle).draw(), end]),
    ]
    title = "One run of a Multi-Paxos cluster"
    return render(Report(title, f"Seed {result.seed}: {verdict}", result.passed, facts, sections))

"""The page of a story. Each step is a slide with its explanation, the state of each node, and the latest messages."""

from __future__ import annotations

from collections.abc import Sequence

from paxoskv.internal.command_lines import command_line
from paxoskv.paxos.ballot import NO_BALLOT, NodeId, Slot
from paxoskv.paxos.messages import Accept, Accepted, Message, Prepare, Promise, Rejected
from paxoskv.verification.report.document import Element, Report, Section, Slides, Table, Text, element
from paxoskv.verification.report.viewer import render
from paxoskv.verification.simulator.tracing.sequence_diagram import PHASE_1, PHASE_2, TROUBLE
from paxoskv.verification.simulator.tracing.story_player import (
    NODES,
    Incident,
    NodeState,
    Packet,
    StoryStep,
    value_text,
)
from paxoskv.verification.simulator.tracing.teaching_stories import STORIES

TERMS = (
    "The nodes must agree on one value for each slot of a log. A ballot is one attempt to lead: ballot 2.3 is round 2 "
    "of node 3. A value is chosen once a quorum, here two of the three nodes, has voted for it in the same ballot."
)
GUIDE = (
    "Each box shows the promise and the votes on a node's disk. A slot turns green when that node knows that it is "
    "chosen, and the changes of the current step are highlighted. An arrow is drawn when its message arrives, and the "
    "newest arrow is the lowest. Most heartbeats, and the pre-vote before an election, are left out."
)
_EVENTS_SHOWN = 5
_COLOURS: dict[type, str] = {Prepare: PHASE_1, Promise: PHASE_1, Accept: PHASE_2, Accepted: PHASE_2, Rejected: TROUBLE}
_ROLE_COLOURS = {"candidate": PHASE_1, "leader": PHASE_2, "follower": "grey"}


def story_page(title: str, steps: Sequence[StoryStep]) -> str:
    """Return the page of a story that has been played."""
    commands = [
        (one.title, command_line("paxoskv simulate", story=name, html="story.html")) for name, one in STORIES.items()
    ]
    sections = [
        Section("The real Paxos code, step by step", [Slides([_slide(steps, index) for index in range(len(steps))])]),
        Section("How to read the picture", [Text(GUIDE)]),
        Section("All stories", [Table(("Story", "Command"), commands)]),
    ]
    return render(Report(title, TERMS, True, {}, sections))


def _slide(steps: Sequence[StoryStep], index: int) -> Element:
    step, former = steps[index], steps[max(index - 1, 0)]
    slots = sorted({slot for state in steps[-1].nodes.values() for slot in state.votes})
    facts = element("p", element("small", f"Step {index + 1} of {len(steps)}. "), step.facts)
    boxes = (_box(node, step.nodes[node], former.nodes[node], slots) for node in NODES)
    events = [one.event for one in steps[: index + 1] if one.event][-_EVENTS_SHOWN:]
    return element(
        "div",
        element("div", facts, element("p", step.lesson, style="strong"), style="narration"),
        element("div", *boxes, style="boxes"),
        element("div", *map(_event, events), style="events"),
    )


def _box(node: NodeId, state: NodeState, former: NodeState, slots: Sequence[Slot]) -> Element:
    rows = (
        element("p", text, style=colour if text == former_text else f"{colour} changed")
        for (text, colour), (former_text, _) in zip(_rows(node, state, slots), _rows(node, former, slots), strict=True)
    )
    return element("div", *rows)


def _rows(node: NodeId, state: NodeState, slots: Sequence[Slot]) -> list[tuple[str, str]]:
    """Return the text and the style of each line in a node's box."""
    rows = [
        (f"Node {node}: {state.role}", f"strong {_ROLE_COLOURS.get(state.role, TROUBLE)}"),
        (f"Promise: {'none' if state.promised == NO_BALLOT else state.promised}", ""),
    ]
    for slot in slots:
        if vote := state.votes.get(slot):
            verb, colour = ("chosen", "green") if slot <= state.commit_slot else ("voted", "")
            rows.append((f"Slot {slot}: {value_text(vote.value)}, {verb} in ballot {vote.ballot}", colour))
        else:
            rows.append((f"Slot {slot}: no vote", "grey"))
    return rows


def _event(event: Packet | Incident) -> Element:
    if isinstance(event, Incident):
        return element("p", event.text, style=f"incident at-{event.node}")
    left, right = sorted((event.sender, event.to))
    direction = "rightward" if event.to == right else "leftward"
    colour = _COLOURS.get(type(event.message), "grey")
    return element("p", _caption(event.message), style=f"arrow {direction} at-{left} span-{right - left} {colour}")


def _caption(message: Message) -> str:
    """Return the few words that stand on a message's arrow."""
    name = type(message).__name__
    match message:
        case Promise(ballot=ballot, votes=votes):
            reported = (f"slot {slot}: {value_text(vote.value)}, voted in {vote.ballot}" for slot, vote in votes)
            return f"{name} {ballot}\n" + ("\n".join(reported) or "no earlier vote")
        case Prepare(ballot) | Rejected(ballot):
            return f"{name} {ballot}"
        case Accept(ballot, slot, value):
            return f"{name} {ballot}, slot {slot}: {value_text(value)}"
        case Accepted(ballot, slot):
            return f"{name} {ballot}, slot {slot}"
    return name

"""Explains messages to a reader who is learning Multi-Paxos: phase by phase, with the rules of docs/rules.md."""

from __future__ import annotations

import re
from typing import NamedTuple

from paxoskv.paxos.ballot import Value
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    Ask,
    CatchUp,
    Full,
    Grant,
    Heartbeat,
    Learn,
    Message,
    Prepare,
    Promise,
    Rejected,
    TakeOver,
)
from paxoskv.paxos.settings import Role
from paxoskv.proof.simulator.chronicle import Trouble, Turn
from paxoskv.proof.simulator.story import in_words, value_in_words

PHASE_1, PHASE_2, TROUBLE, OTHER = "amber", "blue", "red", "grey pale"
_SESSION = re.compile(r" \(\d+/\d+\)")


class Lesson(NamedTuple):
    """label: a word or two beside the arrow. style: how it is drawn. rules: codes, the most important one first."""

    label: str
    style: str
    text: str
    rules: tuple[str, ...] = ()


def short_value(value: Value) -> str:
    """Describe the value of a slot, without session and sequence numbers."""
    return _SESSION.sub("", value_in_words(value))


def explain(message: Message) -> Lesson:
    """Return what a message means in the protocol."""
    match message:
        case Prepare(ballot, from_slot):
            text = f"Phase 1a. Will you promise ballot {ballot}? One question covers every slot from {from_slot} on."
            return Lesson(f"prepare {ballot}", PHASE_1, text, ("P12", "P2"))
        case Promise(ballot=ballot, votes=votes):
            found = f"It reports {len(votes)} earlier votes, which the new leader has to respect." if votes else ""
            text = (
                f"Phase 1b. Promised: no vote in any ballot below {ballot}. The promise is on the disk already. {found}"
            )
            return Lesson(f"promise {ballot}", PHASE_1, text.strip(), ("P1a", "P1", "P2c"))
        case Accept(ballot, slot, value):
            text = f"Phase 2a. The leader of ballot {ballot} asks for votes in slot {slot}, for: {short_value(value)}."
            return Lesson(f"accept {slot}", PHASE_2, text, ("P2c",))
        case AcceptAgain(ballot, slot, of):
            text = (
                f"Phase 2a. Votes for slot {slot} in ballot {ballot}; the value is that of ballot {of}, known already."
            )
            return Lesson(f"accept {slot}", PHASE_2, text, ("P46",))
        case Accepted(ballot, slot):
            text = (
                f"Phase 2b. A vote in slot {slot}, ballot {ballot}, written to disk before it is sent. "
                "With the votes of a quorum the value is chosen."
            )
            return Lesson(f"accepted {slot}", PHASE_2, text, ("P1", "P11"))
        case Rejected(ballot, promised):
            text = f"Refused: ballot {ballot} is too low, since {promised} is promised already."
            return Lesson("rejected", TROUBLE, text, ("P1a", "P19"))
        case Ask() | Grant():
            asks = isinstance(message, Ask)
            text = "May I start an election?" if asks else "Yes: I hear no leader either."
            text += " Consent comes before a new ballot, so that rivals do not outbid one another. It is not binding."
            return Lesson("may I?" if asks else "yes", OTHER, text, ("P19", "P20"))
        case Heartbeat(commit_slot=commit_slot):
            text = f"A heartbeat of the leader. It brings news: every slot up to {commit_slot} is chosen."
            return Lesson("heartbeat", OTHER, text, ("P14",))
        case CatchUp() | Learn():
            text = "A node that fell behind learns what was chosen meanwhile. No vote is needed for it: " + in_words(
                message
            )
            return Lesson("catch up" if isinstance(message, CatchUp) else "learn", OTHER, text, ("P15", "P22"))
        case TakeOver(successor=successor):
            return Lesson(
                "take over", OTHER, f"The leader wants node {successor} to lead, and asks it to start an election."
            )
        case Full():
            text = "My disk is full: I keep my promises, and vote for nothing new."
            return Lesson("disk full", TROUBLE, text, ("P9",))
    return Lesson(type(message).__name__.lower(), OTHER, in_words(message))


def explain_sign(sign: Turn | Trouble) -> Lesson:
    """Explain a change of a node, or a fault."""
    if isinstance(sign, Trouble):
        return Lesson(sign.text, TROUBLE, f"{sign.text}. {sign.why}", sign.codes)
    who = f"Node {sign.node}"
    match sign.role:
        case Role.LEADER:
            text = f"{who} has the promises of a quorum: it leads with ballot {sign.ballot}, in all later slots."
            return Lesson(f"leads {sign.ballot}", PHASE_2, text, ("P11", "P12"))
        case Role.CANDIDATE:
            text = f"{who} hears no leader and has the consent of a quorum, so it asks for promises."
            return Lesson("stands", "", text, ("P19", "P20"))
        case Role.FOLLOWER:
            return Lesson("follows", "", f"{who} steps down. It continues as acceptor and learner.", ("P19",))
    if sign.is_up:
        text = f"{sign.text}. It reads its promises and votes from its disk, and stays bound by them."
        return Lesson("starts", "", text, ("P1", "I2"))
    return Lesson("down", TROUBLE, f"{sign.text}. The data on its disk is kept.", ("P1",))

"""Rare events by name, so that a long run can say which of them it has never seen.

A run of thousands of seeds that never met a faulty slot in phase 1 proves nothing about faulty slots. `MARKS` names
what has to happen sooner or later. Every note of the core is a mark. `sightings` finds others in the messages,
`trace` in the log, and faults mark their own.
"""

from __future__ import annotations

from collections import Counter

MARKS: dict[str, str] = {
    # elections
    "two candidates at once": "two nodes campaign at the same time",
    "candidate outbid": "a candidate hears that a higher ballot was promised",
    "leader outbid": "a leader hears that a higher ballot was promised",
    "deposed leader hears its successor": "a leader gets an Accept or a heartbeat of a higher ballot",
    "leader without a quorum steps down": "round trips with too few peers within the election timeout",
    "leader stepped down for its disk": "its journal made no progress for an election timeout (P18)",
    "leader leaves in order": "a leading node is told to shut down",
    "transfer succeeded": "a node leads because the leader before wanted it to (P37)",
    "transfer came to nothing": "the successor did not take over in time, and the leader continues (P37)",
    "transfer with open slots": "a leader gives way while something is in flight (P37)",
    "transfer ends a hold": "an acceptor's hold ends because the leader has given up its lease (P24)",
    "consent refused: a leader is heard": "an Ask without a Grant (P20, P21)",
    "consent refused: another node stands": "its phase 1 makes progress (P46)",
    "no attempt to lead: no quorum is in touch": "no leader is heard, and too few others are (P21)",
    "no attempt to lead: the disk takes no votes": "no leader is heard, and this node could not be one (P18)",
    "leadership not taken over": "the successor that a leader has named cannot lead yet (P37)",
    "candidate gave up": "phase 1 made no progress for an election timeout",
    "late consent": "a Grant of an earlier attempt, or of an earlier life",
    "Prepare repeated": "a Prepare of the very ballot that was promised",
    "Prepare refused": "a Prepare below the promise",
    "stale promise": "a Promise of another ballot than the candidate's (P11)",
    "promise repeated": "a Promise that was counted already",
    "promise in several parts": "more votes than one message holds (P12)",
    "parts of two answers": "a part of another answer than the one begun with (P12)",
    "promise after the election": "a Promise reaches a node that is no longer a candidate",
    "candidate has to learn first": "an acceptor knows chosen slots that the candidate does not",
    "phase 1 meets a faulty slot": "an acceptor says that a record is damaged (P5)",
    "phase 1 waits for a faulty slot": "a quorum promised, and too few of it can be trusted for a slot (P13)",
    "value of an earlier ballot proposed again": "a new leader must propose the value of an earlier vote (P2c)",
    "two votes reported for one slot": "acceptors report different ballots in one slot",
    "two values reported for one slot": "acceptors report different values in one slot",
    "gap filled with no-op": "an open slot without votes lies below one with a vote (P13)",
    "candidate still receives": "a Standing: phase 1 goes on, since parts of promises arrive (P46)",
    "phase 1 outlasts a timeout": "phase 1 succeeds after more than an election timeout (P46)",
    # phase 2
    "vote repeated": "an Accepted that was counted already (P11)",
    "Accepted after a leader change": "an Accepted of another ballot than the one now led",
    "Accepted of a chosen slot": "a vote arrives after the quorum was reached",
    "Accept refused": "an Accept below the promise (P1a)",
    "vote put off: no room": "an acceptor has too many open votes, or a full disk (P9, P18)",
    "Accept repeated": "an Accept of the vote that was made",
    "Accept of a chosen slot": "an Accept at or below the commit slot",
    "vote replaced by a higher ballot": "an acceptor votes again in a slot",
    "vote replaced by another value": "an acceptor votes again in a slot, for another value",
    "window full": "the number of slots in flight is at its limit",
    "chosen without the leader's own disk": "a quorum of followers was faster",
    "chosen out of order": "a slot has its quorum before the one below it",
    "many commands in one slot": "a batch holds more than one command",
    "value named, not sent": "an AcceptAgain to an acceptor that has the value (P46)",
    "named value is lacking": "an AcceptAgain to one that does not have it (P46)",
    "heartbeat overtakes a value": "it left later, and arrives while the value is still on its way (P46)",
    # learning
    "P14: commit told, vote of another ballot": "a slot is chosen, but the node's own vote may not be the chosen one",
    "P14: and of another value": "our vote is not what was chosen",
    "commit told, no vote": "a follower missed an Accept",
    "catch-up from memory": "chosen slots are sent from memory",
    "catch-up from the journal": "chosen slots are read back for a laggard",
    "catch-up in several answers": "the missing slots do not fit into one message",
    "learned over an own vote": "a chosen value is learned in a slot with a vote of another ballot",
    "late lesson": "a Learn of slots that are known already",
    "leader ignores a lesson": "a leader hears a Learn",
    # reads
    "read round dropped by a change of leadership": "reads fail with the ballot under which they began (P23)",
    "many reads in one round": "reads share a confirmation",
    "read waits for the barrier": "a new leader is asked before its first slot is chosen (P23)",
    "read through the leader": "a follower serves a linearizable read",
    "late read answer": "an answer belongs to an earlier read request (P31)",
    "read given up": "a follower's read fails",
    "follower waits for the read slot": "a follower is told to wait for a slot it has not applied",
    "read under a lease": "a leader answers a read locally (P24)",
    "leader without a lease has to ask": "too few have acknowledged it lately, or it has just been elected",
    "Prepare held back for a lease": "an acceptor has acknowledged a leader, or has just started",
    "consent held back for a lease": "no leader is heard, but one may still rely on its lease",
    # disks
    "restart with open votes": "a node comes back with votes above its commit slot",
    "restart with a faulty slot": "a node restarts with a damaged vote above its commit slot",
    "restart forgets a commit": "a node comes back with a lower commit slot than it had",
    "killed in a transaction, data there": "the transaction under way is durable although it was not acknowledged",
    "killed in a transaction, data gone": "the transaction under way is lost",
    "false failure": "a write is reported as failed, and the data is there (P6)",
    "write error": "a write fails, the process ends, and is started again",
    "full disk waited out": "a journal waits for disk space, then continues (P9)",
    "votes stopped for a checkpoint": "the remaining disk space is reserved for the next checkpoint (P9)",
    "start on a full disk": "a node starts that cannot write",
    "hung disk goes on": "a sync that takes long ends after all",
    "acknowledged writes lost": "a crash reveals that a disk did not keep synced writes",
    "damaged record found": "a journal finds a row that fails its checksum",
    "quarantine": "a node refuses to serve for good, and says why",
    "emptied node found out": "peers know a node in another incarnation (P3)",
    "rolled back node found out": "peers remember more of a node than its own journal (P4)",
    "directory of another node": "a node refuses the journal of another one",
    "checkpoint written": "a node has written its whole state",
    "killed beside one checkpoint": "a node ends while it writes a checkpoint, and has only one other (P15)",
    "journal trimmed": "votes that a checkpoint has made needless are gone (P15)",
    "bad sector met": "a part of a checkpoint cannot be read (P5)",
    "damaged checkpoint found": "a node starts from an older state, and a longer journal (P5)",
    "state of a peer taken over": "a node was behind all that its peers still have (P15)",
    "wrong state found out": "a node learns that its state differs from that of the majority (I5)",
    "wrong state found at a start": "a node restarts before it has replaced its wrong state",
    "wrong state replaced": "a node loads the state of the majority, and applies the later slots again",
    # network and processes
    "removed node ends": "its process learns that it is no longer needed (P17)",
    "member with a lost disk replaced": "a new node has taken its place (P3, P17)",
    "member replaced at its own address": "two members shared the address for a while (P17)",
    "voter rejoined": "a voter has lost its disk, and votes again under a new number (P3, P17)",
    "learner rejoined": "a learner has lost its disk, and learns again under a new number (P3, P17)",
    "late disk keeps its member": "it was mounted before a new member had taken the place (P17)",
    "obsolete directory rejoined": "its member was replaced meanwhile, so its node gets a new number (P17)",
    "node gone for good": "a node is lost with its disk, and the members continue without it",
    "damaged frame": "a connection is closed for a frame that fails its checksum",
    "connection superseded": "a peer connects anew while its former connection stands",
    "connection timed out": "a kernel gives up a connection whose bytes are not acknowledged",
    "slow reader cut off": "the send queue of a connection exceeds its limit",
    "stranger refused": "a connection does not come from a member of the cluster",
    "process gone": "a port refuses, so its node is known to be dead",
    # clients
    "retry answered from the kept reply": "a copy of an executed write (P25)",
    "write repeated by its node": "an attempt for a caller without a session got no answer, a later one did (P25)",
    "late copy refused": "a copy of a write that its client has settled",
    "session expired": "a session was idle for too long in log time",
    "outcome unknown": "a client gives up a write that may have been applied",
    "denied": "a user asks for what no role allows",
    "write refused": "a client is told that a write surely was not applied",
    "forwarded write loses its leader": "a follower does not hear what became of a write",
    "no room on the links": "a write has waited for the links to a quorum in vain (P46)",
    "overloaded": "a node refuses work that exceeds its bounds",
    "watch goes on at another node": "a watch receives its next events from another node (P29)",
    "watcher told Compacted": "a watch ends because nodes have forgotten what comes next (P29)",
    "quiet watch resumes": "a watch goes on from a revision that its node has forgotten (P29)",
    "revision raised": "the revision jumps, and the history is forgotten",
    "later page of a list": "a caller without a session reads on at the revision of its first page (P29)",
    "read of a compacted revision": "a read asks for a revision that was compacted",
    "lease extended by a new leader": "a lease restarts its time because there was no leader for a while (P18)",
    "lease keeps its remainder under a new leader": "its time continues where the previous leader left it (P18)",
    "members changed": "a new set of members takes effect at some slot (P17)",
    "leads on among others": "the new members have promised their leader its ballot in time (P17)",
    "promises of other members awaited": "the former members' last slot is chosen before the new ones promise (P17)",
    "leader of former members": "it has a higher ballot than the leader of the current members (P17)",
    "leader of former members beside a lease": "while the leader of the current members has a lease (P24)",
    "heartbeat of a leader of former members": "it reaches a follower of the current leader (P17)",
    "key expired by itself": "it was put with a time to live",
    "write beside overdue keys": "expired keys wait to be removed, and have to count as absent",
    "idle leader meets a deadline": "no write carries the time, so the leader has to propose a slot for it (I13)",
    "long slot of a leader": "the leader sends heartbeats while it applies a slot, and log time may leave it out (P57)",
    "lease expired": "the time of a lease is over",
    "lease gone while its owner asked for more time": "a lease ends while a renewal is under way",
    "lease lost by its owner": "an owner that keeps its lease alive has to give it up",
    "transaction refused": "the state does not allow an operation of a transaction, so nothing of it is done",
    "retry of a transaction answered from the kept reply": "a copy of an executed transaction (P25)",
    "operation cancelled": "a program does not wait for its answer",
}


class Marks:
    """Counts sightings of the marks of one run."""

    def __init__(self) -> None:
        self.hits: Counter[str] = Counter()

    def hit(self, mark: str) -> None:
        """Count one sighting."""
        assert mark in MARKS, f"{mark!r} is no mark"
        self.hits[mark] += 1


def never_hit(hits: Counter[str]) -> list[str]:
    """Return the marks that were not seen."""
    return [mark for mark in MARKS if not hits[mark]]

"""The algorithm: Multi-Paxos with a stable leader, as a pure Python object.

A `Replica` is one node's part. It takes messages, timer ticks, proposals and reads together with the time, and returns
`Effects`: messages to send, records to make durable, values that were chosen, reads that may be answered. It never
does any of that itself: no I/O, no clock, no randomness of its own, so the same object runs in a server, in a
simulator and in a unit test.

Where to start reading: `messages` (what nodes say), `replica` (what follows from each of them), `roles` (follower,
candidate or leader: when that changes) and `effects` (what a step asks for), then one file a duty: `acceptor` (promises
and votes), `candidate` (phase 1), `leader` (phase 2), `learner` (what was chosen), `mender` (damaged records),
`election` and `connectivity` (who may try), `reads` (linearizable reads without writing), `lease` (reads without
asking), `transfer` (letting another node lead). What they share: `ballot` (ballots and votes), `log` (the slots of a
node), `quorum` and `configurations` (who decides, and in which slots), `disk` (whether ours makes progress),
`stalls` (when this node did not run), `plausibility` (what no correct peer says), `settings` and `timing`.

The invariants, by the names used in the code and the tests (docs/rules.md has every code that a comment cites):

- P1a   an acceptor votes in a ballot only if it has promised no higher one; promises and votes are durable before
        they are spoken of.
- P2c   a new leader proposes in an open slot the value of the highest-ballot vote that a phase-1 quorum reports, a
        no-op if none does; slots that somebody can teach are learned, never proposed.
- one value per ballot and slot: a ballot has one owner, which never uses it twice and issues each slot once.
- chosen: a phase-2 quorum of distinct members voted for it under one ballot.
- P17   one leadership, one configuration: a change of members ends it, and who has led needs the promises of the new
        ones before it goes on. Nobody proposes in a slot whose members it cannot know yet. So there may be two leaders
        for a moment: that of the members of today, and one that the former members have elected to finish their last
        slots. Either may have the higher ballot. Ballots decide about promises and votes, but not about whom to follow,
        nor to whom a lease is owed.
- P51   an acceptor that knows the chosen value of a slot says yes to no other one. If a ballot above that of the choice
        proposes another value, its leader does not have the same log: the acceptor then takes no part any more.
- compacted_slot <= commit_slot < next_slot; the runtime adds compacted_slot <=
  checkpoint_slot <= applied_slot <= commit_slot.
- commit_slot <= known_slot: after damage to its journal a node may know that more is chosen than it can read; it says
  nothing of those slots, not even "no vote", until they are repaired.
"""

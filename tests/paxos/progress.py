"""Lasting combinations of cut links and bad disks, and whether writes go on in them (P68).

Node 1 leads at first. Links are cut and disks go bad, one kind of fault shortly after the other, while writes go on.
A case is *solvable* if some node with a good disk has working links to enough nodes to be elected and to choose values.
A link works only if both of its directions do. Only the core runs here, on the fake wire of `tests.paxos.world`.

    python -m tests.paxos.progress 3                 every solvable case of three nodes
    python -m tests.paxos.progress 5 --sample 2000   fresh cases of five
"""

import itertools
import random
import sys
from dataclasses import dataclass
from multiprocessing import Pool

import click

from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.timing import Timing
from tests.paxos.slow_links import SlowCluster

DISKS = GOOD, FULL, HUNG, DEAD = "good", "full", "hung", "dead"
TRIPS_S = (0.0, 0.3)
FLEXIBLE = {3: 1, 5: 2}
"""The `phase2_quorum` that is tried beside majorities, by the number of nodes."""

STEP_S = 0.25
RECOVERY_S = 30.0
"""The time that a cluster gets. A hung disk counts as one only after 8 s, and a second may be noticed after it."""
STEADY_S = 4.0


@dataclass(frozen=True)
class Case:
    """disks: of the nodes from 1 on. cuts: the directions that carry nothing, as (from, to)."""

    disks: tuple[str, ...]
    cuts: tuple[tuple[int, int], ...] = ()
    trip_s: float = 0.0
    are_links_first: bool = True
    phase2: int | None = None
    has_leases: bool = False
    seed: int = 1

    def having(self, *disks):
        return {node for node, disk in enumerate(self.disks, 1) if disk in disks}

    def reached_by(self, node):
        """Return `node` and the nodes to which it has a working link."""
        return {other for other in self.having(*DISKS) if {(node, other), (other, node)}.isdisjoint(self.cuts)}

    @property
    def is_solvable(self):
        quorums = Quorums.of(self.having(*DISKS), self.phase2)
        return any(
            quorums.is_phase1(self.reached_by(node) & self.having(GOOD, FULL))  # a full disk still takes promises
            and quorums.is_phase2(self.reached_by(node) & self.having(GOOD))
            for node in self.having(GOOD)
        )


class Run:
    """A cluster that lives through a case. written_s: when a write was last chosen."""

    def __init__(self, case):
        lease = LeaseTerms(Timing().election_timeout_s, drift_max=0.01) if case.has_leases else NO_LEASES
        self.cluster = c = SlowCluster(len(case.disks), phase2=case.phase2, lease=lease, seed=case.seed)
        self.case, self.written_s = case, c.now
        if case.trip_s:
            c.slow_down(case.trip_s)
        self.write_for(0.5 + 2 * case.trip_s)
        for fault in (self._cut, self._spoil) if case.are_links_first else (self._spoil, self._cut):
            self.faulted_s = c.now
            fault()
            self.write_for(1.5)

    def _cut(self):
        for direction in self.case.cuts:
            self.cluster.cut_one_way(*direction)

    def _spoil(self):
        c = self.cluster
        for disk, spoil in (FULL, c.fill_disk), (HUNG, c.pause_syncs), (DEAD, c.crash):
            for node in sorted(self.case.having(disk)):
                spoil(node)

    def write_for(self, seconds):
        c = self.cluster
        for _ in range(round(seconds / STEP_S)):
            before = c.oracle.acknowledged_slot
            for leader in c.leaders():
                if c.replica(leader).can_propose():
                    c.propose(leader, b"write at %f" % c.now)
            c.run_for(seconds=STEP_S)
            if any(c.chosen[slot + 1].startswith(b"write") for slot in range(before, c.oracle.acknowledged_slot)):
                self.written_s = c.now

    @property
    def ballot(self):
        return max(self.cluster.replica(node).promised for node in self.cluster.nodes)

    def problem(self):
        """Return None once writes have gone on under one ballot for STEADY_S, and otherwise what is wrong."""
        c = self.cluster
        # Nothing is steady before the nodes could tell that a disk hangs.
        earliest_s = self.faulted_s + (Timing().hung_s + STEADY_S if self.case.having(HUNG) else 0.0)
        since_s, ballot = c.now, self.ballot
        while c.now < max(since_s + STEADY_S, earliest_s):
            if c.now > self.faulted_s + RECOVERY_S:
                return f"the last write was {c.now - self.written_s:.1f} s ago; ballot {ballot}, leaders {c.leaders()}"
            self.write_for(STEP_S)
            if self.ballot != ballot or c.now - self.written_s > STEP_S + self.case.trip_s:
                since_s, ballot = c.now, self.ballot
        return None


def problem(case):
    return Run(case).problem()


def _states_of(link):
    """Return the cuts of a link that works, that is cut in one direction or the other, and that is cut in both."""
    return (), (link,), (link[::-1],), (link, link[::-1])


def _links(nodes):
    return list(itertools.combinations(range(1, nodes + 1), 2))


def every_case(nodes):
    """Yield each solvable case. Every second one has read leases, whose holds delay elections."""
    choices = itertools.product(
        itertools.product(DISKS, repeat=nodes),
        (sum(cuts, ()) for cuts in itertools.product(*map(_states_of, _links(nodes)))),
        TRIPS_S,
        (True, False),
        (None, FLEXIBLE[nodes]),
    )
    solvable = (choice for choice in choices if Case(*choice).is_solvable)
    for seed, choice in enumerate(solvable):
        yield Case(*choice, has_leases=random.Random(seed).random() < 0.5, seed=seed)


def random_cases(nodes, rng):
    """Yield solvable cases without end."""
    while True:
        broken = rng.sample(_links(nodes), rng.randint(0, len(_links(nodes)) // 2 + 1))
        case = Case(
            disks=tuple(rng.choices(DISKS, (6, 2, 1, 1), k=nodes)),
            cuts=tuple(sorted(cut for link in broken for cut in rng.choice(_states_of(link)[1:]))),
            trip_s=rng.choice((*TRIPS_S, 0.05)),
            are_links_first=rng.random() < 0.5,
            phase2=FLEXIBLE[nodes] if rng.random() < 0.2 else None,
            has_leases=rng.random() < 0.5,
            seed=rng.getrandbits(32),
        )
        if case.is_solvable:
            yield case


@click.command()
@click.argument("nodes", type=click.Choice(list(FLEXIBLE)))
@click.option("--sample", type=int, help="Try this many random cases instead of all.")
@click.option("--seed", type=int, help="The seed of the sample. It is random by default.")
@click.option("--jobs", default=2, show_default=True, help="The number of processes.")
def main(nodes, sample, seed, jobs):
    """Print each case in which writes stop or ballots keep rising. `problem(CASE)` repeats it."""
    cases = list(itertools.islice(random_cases(nodes, random.Random(seed)), sample) if sample else every_case(nodes))
    failed = 0
    with Pool(jobs) as pool:
        for done, (case, wrong) in enumerate(zip(cases, pool.imap(problem, cases), strict=True), 1):
            if wrong:
                failed += 1
                click.echo(f"{case}: {wrong}")
            if done % 200 == 0:
                click.echo(f"{done} of {len(cases)} cases", err=True)
    click.echo(f"{len(cases) - failed} passed, {failed} failed")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()

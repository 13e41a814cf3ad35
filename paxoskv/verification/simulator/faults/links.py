"""Faults of single links and connections: what a bad network does to bytes on their way."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

from paxoskv.net.frames import frame
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.machines.links import Link
from paxoskv.verification.simulator.machines.process import Process

_TAGS = range(1, 14)
"""The tags of the messages between cores, in `paxoskv.net.peers.paxos_codec`."""


def _for_a_while(scene: FaultTargets, rng: Random, peers: bool = False, **mood: Any) -> None:
    """Change the mood of some links for a while.

    peers: only links among nodes. Clients rely on TCP, which neither loses, repeats nor reorders.
    """

    def change(link: Link) -> None:
        link.mood = replace(link.mood, **mood)

    scene.while_it_lasts(scene.some_links(rng, peers), rng.choice((0.2, 1.0, 5.0)), change)


@fault("loss", "S1", "frames vanish between nodes")
def lose(scene: FaultTargets, rng: Random) -> None:
    """Up to a third of the frames."""
    _for_a_while(scene, rng, peers=True, loss=rng.choice((0.01, 0.1, 0.3)))


@fault("duplicate", "S2", "frames between nodes arrive twice, the copy up to 2 s later")
def duplicate(scene: FaultTargets, rng: Random) -> None:
    """Up to half of the frames."""
    _for_a_while(scene, rng, peers=True, duplicate=rng.choice((0.05, 0.2, 0.5)))


@fault("delay", "S3", "links become slow")
def delay(scene: FaultTargets, rng: Random) -> None:
    """From a few milliseconds to an election timeout."""
    _for_a_while(scene, rng, delay_s=rng.choice((0.005, 0.03, 0.2)))


@fault("reorder", "S4", "frames between nodes are overtaken by later ones")
def reorder(scene: FaultTargets, rng: Random) -> None:
    """By milliseconds or by seconds."""
    _for_a_while(scene, rng, peers=True, reorder=rng.choice((0.02, 0.1, 0.4)))


@fault("hold back", "S3", "all messages of one kind between nodes are late, by up to seconds", per_minute=30)
def hold_back(scene: FaultTargets, rng: Random) -> None:
    """A Promise that arrives after two more elections, an Accepted after the slot is settled (P11, P31)."""
    _for_a_while(scene, rng, peers=True, held_tags=(rng.choice(_TAGS),), held_s=rng.choice((0.05, 0.5, 2.0)))


@fault("copy late", "S2", "all messages of one kind between nodes arrive once more, up to seconds later", per_minute=30)
def copy_late(scene: FaultTargets, rng: Random) -> None:
    """The copies arrive when the state has changed (P31)."""
    _for_a_while(scene, rng, peers=True, copied_tags=(rng.choice(_TAGS),), copied_s=rng.choice((0.05, 0.5, 2.0)))


@fault("corrupt", "R21", "bits flip on the way")
def corrupt(scene: FaultTargets, rng: Random) -> None:
    """The checksum of the frame has to catch it."""
    _for_a_while(scene, rng, corrupt=rng.choice((0.002, 0.02)))


@fault("fragment", "H1", "chunks arrive in pieces", per_minute=10)
def fragment(scene: FaultTargets, rng: Random) -> None:
    """A stream keeps no boundaries."""
    _for_a_while(scene, rng, fragment=rng.choice((0.1, 0.9)))


@fault("narrow", "S4", "links have little capacity")
def narrow(scene: FaultTargets, rng: Random) -> None:
    """A few kilobytes a second, or less: what is sent piles up."""
    _for_a_while(scene, rng, bytes_per_s=rng.choice((300.0, 2_000.0, 20_000.0)))


@fault("clog", "S7", "links hold all frames, then deliver them at once")
def clog(scene: FaultTargets, rng: Random) -> None:
    """Connections stay up, nothing moves."""
    links = scene.some_links(rng)
    scene.cut(links, "hold")
    scene.later(rng.choice((0.05, 0.5, 2.0, 7.0)), lambda: scene.restore(links))


@fault("reset", "S1", "connections break", per_minute=30)
def reset(scene: FaultTargets, rng: Random) -> None:
    """What is under way is lost; both ends notice."""
    for link in scene.some_links(rng):
        for transport in scene.network.between(link.frm, link.to):
            transport.cut()


@fault("replay", "P31", "frames of an earlier connection appear on a later one", per_minute=15)
def replay(scene: FaultTargets, rng: Random) -> None:
    """Record what passes on some links for a while, and send it again later."""
    for link in scene.some_links(rng):
        if link.frm in scene.ids and link.to in scene.ids:
            link.record = []
            scene.later(rng.choice((0.1, 0.5)), partial(_play, scene, link, rng))


def _play(scene: FaultTargets, link: Link, rng: Random) -> None:
    after_s = rng.choice((0.0, 0.3, 2.0))
    recorded, link.record = link.record or [], None

    def again() -> None:
        dialled = [t for t in scene.network.between(link.frm, link.to) if t.is_dialled]
        transports = [t for t in dialled if not _waits_to_join(scene, t.process)]
        for data in recorded[-50:] if transports else ():
            transports[-1].inject(data, 0.0)

    scene.later(after_s, again)


@fault("garbage", "H1", "a node receives invalid frames or messages", per_minute=10)
def garbage(scene: FaultTargets, rng: Random) -> None:
    """On an established connection, as a broken peer or client would send them."""
    for transport in list(scene.network.transports):
        if transport.link.to in scene.ids and rng.random() < 0.2:
            junk = rng.randbytes(rng.randrange(1, 60))
            data = rng.choice((junk, frame(junk), frame(b"\x91\x07")))
            transport.inject(junk if _waits_to_join(scene, transport.peer.process) else data, 0.0)


def _waits_to_join(scene: FaultTargets, process: Process) -> bool:
    """Such a node takes any intact frame but the answer to its request for a sign of a wrong address, and exits."""
    added = [node.process for node in scene.cluster.nodes.values() if node.waits_to_join]
    return process in added or process.name.startswith("newcomer")

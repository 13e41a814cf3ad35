"""A journal in memory, as far as announcements need one."""

from paxoskv.node.peers.announcements import Announcements


class Shelf:
    """seq: 1 for a directory that no version has used yet."""

    def __init__(self, seq=2):
        self.seq = seq
        self.notes = {}
        self.peers = {}

    async def save_note(self, name, payload):
        self.notes[name] = payload

    async def save_peers(self, peers):
        self.peers.update(peers)


def announcing(features):
    """Return the announcements of a node in a cluster that was upgraded."""
    return Announcements(Shelf(), features)

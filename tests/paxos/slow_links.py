"""A cluster of replicas whose links delay messages."""

from itertools import permutations

from paxoskv.paxos.effects import RESIGNED
from tests.paxos.world import Cluster


class SlowCluster(Cluster):
    """A cluster that node 1 leads, whose links delay messages. resignations: the reasons that leaders have given."""

    def __init__(self, nodes=3, **options):
        self._delays_s, self._travelling, self.resignations = {}, [], []
        super().__init__(nodes, **options)
        self.elect(1)

    def slow_down(self, trip_s, only=None, spared=()):
        """Raise the round trip to `trip_s` within a second, on all links or on those of node `only`.

        spared: the links that stay fast, as sets of two nodes.
        """
        links = [link for link in permutations(self.nodes, 2) if only in (None, *link) and {*link} not in spared]
        for step in range(1, 11):
            self._delays_s |= dict.fromkeys(links, trip_s / 2 * step / 10)
            self.run_for(seconds=0.1)

    def speed_up(self):
        self._delays_s.clear()

    def deliver_all(self):
        while True:
            self._travelling += [(self.now + self._delays_s.get((one.frm, one.to), 0), one) for one in self.wire]
            self.wire = []
            due = [packet for due_s, packet in self._travelling if due_s <= self.now]
            if not due:
                return
            self._travelling = [entry for entry in self._travelling if entry[0] > self.now]
            for packet in due:
                self.deliver_packet(packet)

    def carry_out(self, node, out):
        self.resignations += [note.about for note in out.notes if note.reason == RESIGNED]
        super().carry_out(node, out)

"""The timeouts for elections and repetitions, in seconds of a monotonic clock (P30)."""

from __future__ import annotations

from dataclasses import dataclass

LONG_LINK_S = 0.0015
"""From this round trip on, requests overlap. Below it, sharing the next round trip saves more time than it costs."""


@dataclass(frozen=True, slots=True)
class Timing:
    """heartbeat_s: interval between heartbeats to every peer.

    election_timeout_s: silence after which a leader, a peer or a disk counts as gone. Slow links get longer.
    election_jitter_s:  a random addition to it, so that two nodes seldom campaign at once (P19).
    """

    heartbeat_s: float = 0.05
    election_timeout_s: float = 0.4
    election_jitter_s: float = 0.2

    @property
    def repeat_s(self) -> float:
        """After this long without an answer a message is sent again."""
        return self.election_timeout_s / 2

    @property
    def patience_s_max(self) -> float:
        """However slow a link has been, it counts as broken after this long without a round trip."""
        return 8 * self.election_timeout_s

    @property
    def hung_s(self) -> float:
        """A sync that has taken this long is probably hung, and not merely slow."""
        return 20 * self.election_timeout_s

    @property
    def idle_leader_s(self) -> float:
        """The interval between the heartbeats of an idle leader. Four of them still fit into the timeout (P58)."""
        return min(2 * self.heartbeat_s, self.election_timeout_s / 4)

    @property
    def idle_follower_s(self) -> float:
        """The same for an idle follower. No peer waits for its heartbeats: they only test its links."""
        return 2 * self.idle_leader_s

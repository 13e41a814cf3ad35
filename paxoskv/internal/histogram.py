"""Latency histograms with fixed buckets, so that those of several processes add up exactly."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import accumulate

_SUB_BUCKET_BITS = 8
_NOTED_MAX = 1024


class Histogram:
    """Counts of latencies in nanoseconds: exact below 256 ns, in buckets of less than 0.8 % width above."""

    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()
        self._max_ns = 0
        self._noted: list[tuple[float, int]] = []

    @property
    def counts(self) -> Counter[int]:
        """The counts, by bucket number."""
        self._count_noted()
        return self._counts

    @property
    def max_ns(self) -> int:
        """The longest latency, exactly."""
        self._count_noted()
        return self._max_ns

    @property
    def count(self) -> int:
        """How many latencies were recorded."""
        return self.counts.total()

    def record(self, latency_ns: int, times: int = 1) -> None:
        """Count `times` occurrences of a latency, which must not be negative."""
        shift = latency_ns.bit_length() - _SUB_BUCKET_BITS
        bucket = (shift << _SUB_BUCKET_BITS) + (latency_ns >> shift) if shift > 0 else latency_ns
        self._counts[bucket] += times
        if latency_ns > self._max_ns:
            self._max_ns = latency_ns

    def record_s(self, latency_s: float, times: int = 1) -> None:
        """Record a latency in seconds. It is assigned to a bucket later, which keeps this call cheap."""
        self._noted.append((latency_s, times))
        if len(self._noted) > _NOTED_MAX:
            self._count_noted()

    def _count_noted(self) -> None:
        noted, self._noted = self._noted, []
        for latency_s, times in noted:
            self.record(max(0, int(latency_s * 1e9)), times)

    def merge(self, counts: Mapping[int, int], max_ns: int) -> None:
        """Add what another histogram holds."""
        self._counts.update(counts)
        self._max_ns = max(self._max_ns, max_ns)

    def copy(self) -> Histogram:
        """Return an independent copy."""
        copied = Histogram()
        copied.merge(self.counts, self.max_ns)
        return copied

    def since(self, earlier: Mapping[int, int]) -> Histogram:
        """Return what was recorded since the counts were `earlier`."""
        recent = Histogram()
        new = {bucket: count - earlier.get(bucket, 0) for bucket, count in self.counts.items()}
        recent.merge({bucket: count for bucket, count in new.items() if count}, self.max_ns)
        return recent

    def percentile_ms(self, percent: float) -> float:
        """Return the percentile in ms, or 0 if nothing was recorded.

        The result is the upper edge of its bucket, so it is never too low. It does not exceed the maximum.
        """
        rank = math.ceil(self.count * percent / 100)
        seen = 0
        for bucket, count in sorted(self.counts.items()):
            seen += count
            if seen >= rank:
                return min(_upper_edge_ns(bucket), self.max_ns) / 1e6
        return 0.0

    def cumulative(self, bounds_ns: Sequence[int]) -> list[int]:
        """Return the number of latencies at or below each of the ascending bounds, accurate to one bucket."""
        within = [0] * (len(bounds_ns) + 1)
        for bucket, count in self.counts.items():
            within[bisect_left(bounds_ns, _lower_edge_ns(bucket))] += count
        return list(accumulate(within))[:-1]

    def total_ns(self) -> int:
        """Return the sum of all latencies, using the middle of each bucket."""
        return (
            sum(count * (_lower_edge_ns(bucket) + _upper_edge_ns(bucket)) for bucket, count in self.counts.items()) // 2
        )


def _lower_edge_ns(bucket: int) -> int:
    shift, within = divmod(bucket, 1 << _SUB_BUCKET_BITS)
    return within << shift


def _upper_edge_ns(bucket: int) -> int:
    shift, within = divmod(bucket, 1 << _SUB_BUCKET_BITS)
    return ((within + 1) << shift) - 1

"""A sorted set of keys that adds or removes a run of neighboring keys in one step.

Queues and range deletes change hundreds of neighbors at a time. A `SortedList` would search for each of them.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain, filterfalse, pairwise

CHUNK_KEYS_MAX = 2048
"""An insertion moves half a chunk."""
CHUNK_KEYS_MIN = 256

_FILTERED_PER_SEARCH = 10
"""The search for one key takes as long as filtering this many."""


class SortedKeys:
    """Keys in the order of their bytes. An interval is `start` <= key < `end`, and end b"" is the end of all keys.

    _chunks: sorted lists, which have at least CHUNK_KEYS_MIN keys unless there is only one.
    _borders: what separates them. `_chunks[n]` has the keys from `_borders[n - 1]` to before `_borders[n]`.
    _sums: a Fenwick tree, in which `_sums[n]` is the number of keys in `_chunks[n & (n - 1) : n]`. It is empty unless a
    count has needed it since chunks were last joined or divided.
    """

    __slots__ = ("_borders", "_chunks", "_sums")

    def __init__(self, keys: Iterable[bytes] = ()) -> None:
        self._chunks = [sorted(keys)]
        self._borders: list[bytes] = []
        self._sums: list[int] = []
        self._balance(0)

    def __bool__(self) -> bool:
        return bool(self._chunks[0])

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._chunks)

    def add(self, key: bytes) -> None:
        """Add a key that is absent."""
        chunk = self._chunks[number := bisect_right(self._borders, key)]
        insort(chunk, key)
        if self._sums:
            self._update_sums(number, 1)
        if len(chunk) > CHUNK_KEYS_MAX:
            self._balance(number)

    def remove(self, key: bytes) -> None:
        """Remove a key that is present."""
        chunk = self._chunks[number := bisect_right(self._borders, key)]
        removed = chunk.pop(bisect_left(chunk, key))
        assert removed == key, f"{key!r} is absent"
        if self._sums:
            self._update_sums(number, -1)
        if len(chunk) < CHUNK_KEYS_MIN and self._borders:
            self._balance(number)

    def add_all(self, keys: Sequence[bytes]) -> None:
        """Add sorted keys that are absent."""
        start = 0
        while start < len(keys):
            number, stop = self._chunk_from(keys, start)
            chunk = self._chunks[number]
            if (at := bisect_left(chunk, keys[start])) < len(chunk):
                stop = bisect_right(keys, chunk[at], start, stop)
            chunk[at:at] = keys[start:stop]
            self._update_sums(number, stop - start)
            if len(chunk) > CHUNK_KEYS_MAX:
                self._balance(number)
            start = stop

    def discard_all(self, keys: Sequence[bytes]) -> None:
        """Remove those of some sorted keys that are present."""
        start = 0
        while start < len(keys):
            number, stop = self._chunk_from(keys, start)
            size = len(chunk := self._chunks[number])
            _discard(chunk, keys[start:stop])
            self._update_sums(number, len(chunk) - size)
            self._balance(number)
            start = stop

    def between(self, start: bytes, end: bytes, descending: bool = False) -> Iterator[bytes]:
        """Yield the keys of an interval. Consume the iterator before the next change."""
        chunks = self._chunks
        first, at, last, stop = self._places(start, end)
        if first == last:
            return _part(chunks[first], at, stop, descending)
        head, tail = _part(chunks[first], at, len(chunks[first]), descending), _part(chunks[last], 0, stop, descending)
        if descending:
            return chain(tail, chain.from_iterable(reversed(chunks[one]) for one in range(last - 1, first, -1)), head)
        return chain(head, chain.from_iterable(map(chunks.__getitem__, range(first + 1, last))), tail)

    def first(self, start: bytes) -> bytes | None:
        """Return the first key from `start` on. That is quicker than `between`."""
        chunk = self._chunks[number := bisect_right(self._borders, start)]
        if (at := bisect_left(chunk, start)) < len(chunk):
            return chunk[at]
        return self._chunks[number + 1][0] if number < len(self._borders) else None

    def own(self, key: bytes) -> bytes:
        """Return the set's own object for a key that is present. Keeping that one takes no further memory."""
        found = self.first(key)
        assert found == key, f"{key!r} is absent"
        return found

    def count(self, start: bytes, end: bytes) -> int:
        """Return how many keys an interval has."""
        first, at, last, stop = self._places(start, end)
        count, sums = stop - at, self._sums
        if first < last and not sums:
            ranks = list(accumulate(map(len, self._chunks), initial=0))
            sums += [rank - ranks[number & (number - 1)] for number, rank in enumerate(ranks)]
        while last > first:
            count += sums[last]
            last &= last - 1
        while first > last:
            count -= sums[first]
            first &= first - 1
        return count

    def every(self, step: int) -> Iterator[bytes]:
        """Yield the first key, and then each one that is `step` places further on."""
        at = 0
        for chunk in self._chunks:
            yield from chunk[at::step]
            at = (at - len(chunk)) % step

    def _places(self, start: bytes, end: bytes) -> tuple[int, int, int, int]:
        """Return the chunk and the place in it where an interval begins, and those where it ends."""
        chunks, first = self._chunks, bisect_right(self._borders, start)
        at = bisect_left(chunks[first], start)
        if not end:
            return first, at, len(chunks) - 1, len(chunks[-1])
        last = bisect_right(self._borders, end, first)
        return first, at, last, bisect_left(chunks[last], end, at if last == first else 0)

    def _chunk_from(self, keys: Sequence[bytes], start: int) -> tuple[int, int]:
        """Return the chunk for `keys[start]`, and the place of the first key that belongs in a later one."""
        number = bisect_right(borders := self._borders, keys[start])
        return number, bisect_left(keys, borders[number], start) if number < len(borders) else len(keys)

    def _update_sums(self, number: int, growth: int) -> None:
        """Take note that a chunk has grown by so many keys."""
        sums, at = self._sums, number + 1
        while at < len(sums):
            sums[at] += growth
            at += at & -at

    def _balance(self, number: int) -> None:
        """Join a chunk that is too small with its neighbor, and divide one that is too large."""
        chunks, borders = self._chunks, self._borders
        if borders and len(chunks[number]) < CHUNK_KEYS_MIN:
            number = min(number, len(borders) - 1)
            chunks[number] += chunks.pop(number + 1)
            del borders[number]
            self._sums.clear()
        if (size := len(chunk := chunks[number])) > CHUNK_KEYS_MAX:
            count = 2 * size // CHUNK_KEYS_MAX
            cuts = [size * one // count for one in range(count + 1)]
            chunks[number : number + 1] = [chunk[start:stop] for start, stop in pairwise(cuts)]
            borders[number:number] = [chunk[cut] for cut in cuts[1:-1]]
            self._sums.clear()


def _part(chunk: list[bytes], start: int, stop: int, descending: bool) -> Iterator[bytes]:
    """Yield a part of a chunk without copying it, because many callers want only the first key."""
    return map(chunk.__getitem__, range(stop - 1, start - 1, -1) if descending else range(start, stop))


def _discard(chunk: list[bytes], keys: Sequence[bytes]) -> None:
    start = bisect_left(chunk, keys[0])
    stop = bisect_right(chunk, keys[-1], start)
    if stop - start > _FILTERED_PER_SEARCH * len(keys):
        for key in keys:
            if (at := bisect_left(chunk, key)) < len(chunk) and chunk[at] == key:
                del chunk[at]
    elif start < stop:
        found = chunk[start:stop]
        chunk[start:stop] = () if found == keys else filterfalse(set(keys).__contains__, found)

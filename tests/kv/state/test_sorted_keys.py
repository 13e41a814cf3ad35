"""The sorted set of keys behaves like a plain sorted list, however its chunks are divided and joined."""

from random import Random

import pytest

from paxoskv.kv.state import sorted_keys
from paxoskv.kv.state.sorted_keys import SortedKeys
from tests.support import seeds

pytestmark = pytest.mark.core

KEYS = [b"%03d" % number for number in range(400)]


def some_keys(random):
    """Return a run of neighbors, a run with gaps, or a few scattered keys."""
    start = random.randrange(len(KEYS))
    run = KEYS[start : start + random.choice([0, 3, 40, 400])]
    return sorted(random.sample(run, random.choice([len(run), len(run) // 2, min(len(run), 2)])))


def change(random, ordered, present):
    keys, key = some_keys(random), random.choice(KEYS)
    match random.randrange(3):
        case 0:
            ordered.add_all([one for one in keys if one not in present])
            present.update(keys)
        case 1:
            ordered.discard_all(keys)
            present.difference_update(keys)
        case _:
            (ordered.remove if key in present else ordered.add)(key)
            present ^= {key}


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("chunk_keys_min", [1, 8, 256])
def test_every_read_agrees_with_a_sorted_list_after_every_change(seed, chunk_keys_min, monkeypatch):
    monkeypatch.setattr(sorted_keys, "CHUNK_KEYS_MIN", chunk_keys_min)
    monkeypatch.setattr(sorted_keys, "CHUNK_KEYS_MAX", 8 * chunk_keys_min)
    random = Random(seed)
    ordered = SortedKeys(present := set(some_keys(random)))
    for _ in range(1000):
        change(random, ordered, present)
        expected, step = sorted(present), random.randint(1, 90)
        start, end = (random.choice([b"", *random.sample(KEYS, 5)]) for _ in range(2))
        inside = [key for key in expected if start <= key and (not end or key < end)]
        assert (list(ordered), bool(ordered)) == (expected, bool(expected))
        assert list(ordered.between(start, end)) == inside
        assert list(ordered.between(start, end, descending=True)) == inside[::-1]
        assert ordered.count(start, end) == len(inside)
        assert ordered.first(start) == next((key for key in expected if key >= start), None)
        assert list(ordered.every(step)) == expected[::step]
        sizes = list(map(len, ordered._chunks))
        assert max(sizes) <= 8 * chunk_keys_min
        assert len(sizes) == 1 or min(sizes) >= chunk_keys_min


def test_a_count_after_a_write_does_not_visit_every_chunk():
    """Each page of a range counts its interval, and a busy store has changed between any two pages."""

    class Chunks(list):
        visits = 0

        def __iter__(self):
            self.visits += 1
            return super().__iter__()

    ordered = SortedKeys(b"%06d" % number for number in range(100_000))
    ordered._chunks = chunks = Chunks(ordered._chunks)
    for added, key in enumerate(KEYS, 1):
        ordered.add(key)
        assert ordered.count(b"", b"") == 100_000 + added
    assert chunks.visits == 1

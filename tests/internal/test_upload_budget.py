"""Which uploads are discarded when they exceed their budget (P76)."""

from dataclasses import dataclass

from paxoskv.internal.upload_budget import SLOW_CHECKS, UNCOUNTED_BYTES, Uploads

MB = 1_000_000


@dataclass(eq=False)
class Upload:
    kind: str
    is_discarded: bool = False

    def is_stranger(self):
        return self.kind == "stranger"

    def is_small(self):
        return self.kind == "small"

    def discard(self):
        self.is_discarded = True


def begin(uploads, count, kind="", size_bytes=MB):
    begun = [Upload(kind) for _ in range(count)]
    for upload in begun:
        uploads.count(upload, size_bytes)
        assert uploads.size_bytes + uploads.queued_bytes <= uploads.bytes_max
    return begun


def discarded(begun):
    return [at for at, upload in enumerate(begun) if upload.is_discarded]


def test_the_newest_uploads_are_discarded_and_queued_writes_take_room_too():
    uploads = Uploads(10 * MB)
    uploads.queued_bytes = 2 * MB
    begun = begin(uploads, 9)
    assert discarded(begun) == [7, 8]
    for upload in begun:
        uploads.forget(upload)
    assert uploads.size_bytes == 0


def test_small_requests_displace_large_ones_and_are_bounded_too():
    uploads = Uploads(8 * MB)
    large = begin(uploads, 8)
    assert (discarded(begin(uploads, 1, "small", 50_000)), discarded(large)) == ([], [6, 7])
    assert discarded(begin(uploads, 200, "small", 50_000))
    assert not discarded(begin(uploads, 2000, "stranger", UNCOUNTED_BYTES))


def test_strangers_give_way_at_once():
    uploads = Uploads(8 * MB)
    begin(uploads, 8, "stranger")
    assert not discarded(begin(uploads, 8))


def test_uploads_that_trickle_stay_until_their_room_is_needed_and_a_steady_one_outlasts_them():
    uploads = Uploads(8 * MB)
    trickling, steady = begin(uploads, 7), Upload("")
    for check in range(1, 10 * SLOW_CHECKS):
        uploads.check()
        uploads.count(steady, check * 10_000)
        for upload in trickling:
            uploads.count(upload, MB + check)
    assert not discarded(trickling)
    assert not discarded(begin(uploads, 3))
    begin(uploads, 100)
    assert (len(discarded(trickling)), steady.is_discarded) == (4, False)

"""The command that raises the numbers of a restored state, and the mark that waits for it (P87)."""

import msgpack
import pytest

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands, validation
from paxoskv.kv.command_schema import RESTORED_REVISION_MAX
from paxoskv.kv.commands import BadCommand
from paxoskv.kv.history.recent_changes import Compacted
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import RESTORE_RAISE
from paxoskv.kv.replies import APPLIED
from paxoskv.kv.snapshots.snapshot import BadSnapshot, Verification
from paxoskv.kv.state.pending_raise import PendingRaise
from tests.kv.driver import Driver, restored

pytestmark = pytest.mark.core

NOW_US = 1_800_000_000_000_000


@pytest.fixture
def kv() -> Driver:
    """A state with one key, one session and one lease, which waits for the raise."""
    driver = Driver()
    driver.put(b"k", b"v")
    driver.grant(9000)
    driver.machine.pending_raise = PendingRaise(floor_us=NOW_US - 1)
    return driver


def next_numbers(kv: Driver) -> tuple[int, int, int]:
    """Return a new revision, lease number and session number."""
    return kv.put(b"k", b"next")[1], kv.grant(9000), kv.open()[3]


def verify(pieces: list[bytes]) -> None:
    verification = Verification()
    for piece in pieces:
        verification.take(piece)
    verification.end()


def test_revisions_leases_and_sessions_continue_from_the_time(kv: Driver) -> None:
    before = kv.items()
    assert kv.one(commands.finish_restore(NOW_US))[:2] == (APPLIED, NOW_US)
    assert (kv.machine.pending_raise, kv.items(), kv.machine.leases) == (None, before, 1)
    assert next_numbers(kv) == (NOW_US + 1,) * 3


def test_no_number_goes_back(kv: Driver) -> None:
    kv.one(commands.finish_restore(0))
    assert (kv.machine.pending_raise, next_numbers(kv)) == (None, (2, 2, 2))


def test_the_skipped_revisions_count_as_compacted(kv: Driver) -> None:
    """A watch from an earlier cluster may name one of them."""
    kv.one(commands.finish_restore(NOW_US))
    with pytest.raises(Compacted):
        kv.changes(NOW_US - 5)


def test_only_the_first_raise_counts(kv: Driver) -> None:
    kv.one(commands.finish_restore(NOW_US))
    kv.put(b"k", b"between")
    assert kv.one(commands.finish_restore(NOW_US + 10**6))[:2] == (APPLIED, NOW_US + 1)
    assert len(kv.changes(NOW_US + 1)) == 1
    assert next_numbers(kv) == (NOW_US + 2, NOW_US + 1, NOW_US + 1)


def test_raise_revision_leaves_the_mark_and_the_other_numbers_alone(kv: Driver) -> None:
    kv.one(commands.raise_revision(1, 100, 99, NOW_US))
    assert kv.machine.pending_raise is not None
    assert (kv.one(commands.grant(1, 101, 100, 9000))[3], kv.open()[3]) == (2, 2)


@pytest.mark.parametrize("pending", [PendingRaise(0), PendingRaise(NOW_US), None])
def test_a_copy_of_the_state_has_its_mark(kv: Driver, pending: PendingRaise | None) -> None:
    kv.machine.pending_raise = pending
    pieces = list(kv.machine.snapshot())
    verify(pieces)
    copy = restored(pieces)
    assert (copy.pending_raise, copy.digest()) == (pending, kv.machine.digest())


@pytest.mark.parametrize("instead", [{}, {"pending_raise": [0]}, {"pending_raise": ["soon"]}, {"pending_raise": 7}])
@pytest.mark.parametrize("check", [restored, verify])
def test_a_copy_that_has_lost_or_changed_its_mark_is_refused(kv: Driver, instead, check) -> None:
    first, *rest = kv.machine.snapshot()
    kind, form, head = msgpack.unpackb(first)
    del head["pending_raise"]
    with pytest.raises(BadSnapshot):
        check([pack((kind, form, head | instead)), *rest])


def test_only_a_leader_may_send_it_and_the_previous_release_does_not_know_it() -> None:
    with pytest.raises(BadCommand, match="only a leader"):
        validation.admit(commands.finish_restore(NOW_US), KvLimits())
    _, command = validation.admit_own(commands.finish_restore(NOW_US))
    assert validation.features_needed(command) == {RESTORE_RAISE}
    assert RESTORE_RAISE in validation.FEATURES - validation.PREVIOUS_FEATURES


@pytest.mark.parametrize("time_us", [-1, RESTORED_REVISION_MAX + 1])
def test_a_time_that_is_no_lease_number_never_enters_the_log(time_us: int) -> None:
    with pytest.raises(BadCommand, match="time_us"):
        validation.admit_own(commands.finish_restore(time_us))

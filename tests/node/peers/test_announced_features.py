"""What members have announced outlasts restarts and absences, and is not trusted after an older version ran (P35)."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest

from paxoskv.node.peers import announced_features as module
from paxoskv.node.peers.announced_features import Announcements
from paxoskv.storage.errors import DiskFull
from paxoskv.storage.records import ANNOUNCEMENTS, PeerRecord
from tests.node.announced import LATEST, NEW, OLD, FakeJournal, heard, hello, started
from tests.storage.journals import opened
from tests.support import eventually

pytestmark = pytest.mark.core


async def test_features_and_addresses_of_a_dead_member_survive_a_restart(tmp_path):
    async with opened(tmp_path) as journal:
        await heard(started(journal), hello(2), hello(3))
    async with opened(tmp_path) as journal:
        again = started(journal)
    assert again.who_lacks(LATEST) is None
    assert (again.client_endpoints[3], again.etcd_urls[3]) == ("client:3", "http://etcd:3")
    assert again.announcements.is_uniform


async def test_a_node_that_was_away_learns_of_an_upgrade_or_a_downgrade_from_the_others():
    for before, after, lacking in ((OLD, NEW, None), (NEW, OLD, (3, False))):
        one = await heard(started(FakeJournal()), hello(3, before))
        two = await heard(started(FakeJournal(), 2), hello(3, after, seq=6, to_node=2))
        journal = one.announcements._journal
        assert (await heard(started(journal), two.hello(1))).who_lacks(LATEST) == lacking


async def test_a_direct_announcement_overrides_an_earlier_report_by_another_member():
    two = await heard(started(FakeJournal(), 2), hello(3, NEW, to_node=2))
    one = await heard(started(FakeJournal()), hello(3, OLD), two.hello(1))
    assert one.who_lacks(LATEST) == (3, True)


async def test_saved_features_are_void_after_an_older_version_has_run_here():
    """Node 3 may have been downgraded meanwhile. Its address is still the best one known."""
    journal = FakeJournal(seq=1)
    await heard(started(journal), hello(2), hello(3))
    journal.peers[3] = PeerRecord("life-3", 99)
    again = await heard(started(journal), hello(2))
    assert again.who_lacks(LATEST) == (3, False)
    assert again.etcd_urls[3] == "http://etcd:3"
    assert not again.announcements.is_uniform


@pytest.mark.parametrize(
    ("seq", "said", "is_uniform"),
    [
        (1, hello(2), True),
        (2, hello(2), False),
        (1, hello(2, OLD), False),
        (1, replace(hello(2), is_uniform=False), False),
    ],
    ids=["founded", "used directory", "older peer", "joins an upgraded cluster"],
)
async def test_a_cluster_is_uniform_until_any_node_has_seen_another_version(seq, said, is_uniform):
    journal = FakeJournal(seq)
    await heard(started(journal), said, hello(2))
    assert started(journal).announcements.is_uniform == is_uniform
    assert not started(journal, features=NEW | {"of the next release"}).announcements.is_uniform


async def test_a_founder_that_has_never_started_holds_back_nothing_in_a_new_cluster():
    one = await heard(started(FakeJournal(seq=1)), hello(2))
    assert (one.who_lacks(LATEST), one.all_support(LATEST)) == (None, True)
    assert not one.all_support("of the next release")
    upgraded = await heard(started(FakeJournal()), hello(2))
    assert (upgraded.who_lacks(LATEST), upgraded.all_support(LATEST)) == ((3, False), False)


async def test_a_damaged_row_is_ignored():
    journal = FakeJournal()
    await heard(started(journal), hello(2), hello(3))
    row = journal.notes[ANNOUNCEMENTS]
    for end in range(len(row)):
        journal.notes[ANNOUNCEMENTS] = row[:end]
        assert started(journal).announcements.of == {}


async def test_a_change_is_saved_by_itself_once_the_disk_has_room(monkeypatch, caplog):
    async def full(name, payload):
        raise DiskFull("disk full")

    monkeypatch.setattr(module, "RETRY_S", 0.001)
    journal = FakeJournal()
    announcements, journal.save_note = Announcements(journal, NEW), full
    running = asyncio.create_task(announcements.run())
    announcements.hear(hello(2), {2, 3})
    await eventually(lambda: "cannot save the announcements" in caplog.text)
    del journal.save_note
    await eventually(lambda: 2 in Announcements(journal, NEW).of)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running


async def test_a_node_that_hears_nobody_still_records_that_only_this_version_has_run():
    journal = FakeJournal(seq=1)
    running = asyncio.create_task(Announcements(journal, NEW).run())
    await asyncio.sleep(0)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running
    journal.seq = 9
    assert Announcements(journal, NEW).is_uniform

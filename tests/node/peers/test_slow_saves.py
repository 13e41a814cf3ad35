"""Saving the progress of peers takes two syncs. On a slow disk, votes get their turn between them."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from paxoskv.node.peers import announced_features
from paxoskv.node.peers.announced_features import Announcements, PeerRecord

pytestmark = pytest.mark.core


@pytest.mark.parametrize(("peer", "pauses"), [(2, True), (3, False)], ids=["routine", "first meeting"])
async def test_only_a_routine_save_pauses_after_a_slow_sync(monkeypatch, peer, pauses):
    monkeypatch.setattr(announced_features, "SLOW_S", -1)
    monkeypatch.setattr(announced_features, "PAUSE_S", 0.001)
    journal = Mock(peers={2: PeerRecord("a", 1)}, notes={}, save_note=AsyncMock(), save_peers=AsyncMock())
    journal.identity.node = 1
    known = Announcements(journal=journal, features=frozenset())
    saving = asyncio.create_task(known.save_peers({peer: PeerRecord("a", 2)}))
    await asyncio.sleep(0)
    assert journal.save_peers.called != pauses
    await saving
    journal.save_peers.assert_awaited_once()

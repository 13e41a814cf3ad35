"""Each fault of a stopped node's files on a live cluster, and every damage on files of our own."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from paxoskv.verification.verifier.exhaustive.power_failure import read_files, write_files
from paxoskv.verification.verifier.faults import FAULTS
from paxoskv.verification.verifier.faults.files import Damage, cut_short, flip, misplace, remove_one
from tests.verification.verifier.conftest import Live

pytestmark = [pytest.mark.cluster, pytest.mark.asyncio(loop_scope="module")]

FILES = {"journal.db": bytes(range(256)) * 40, "journal.db-wal": b"w" * 999, "journal.open": b"", "lock": b"123\n"}


@pytest.mark.parametrize("name", ["flip-bytes", "truncate", "delete-file", "copy-chunk"])
@pytest.mark.parametrize("seed", [1])
async def test_damage_is_harmless_repaired_or_quarantined(live: Live, name: str, seed: int) -> None:
    async with FAULTS[name].inject(live.stage, Random(seed)) as hit:
        assert hit.endswith((": quarantined", ": harmless or repaired"))
    await live.is_sound()
    leftovers = [path for path in live.cluster.member(1).directory.parent.iterdir() if path.suffix == ".kept"]
    assert leftovers == []


@pytest.mark.parametrize(
    "name", ["emptied-directory", "swapped-directories", "stale-backup", "foreign-directory", "copied-member"]
)
@pytest.mark.long
async def test_a_node_whose_memory_is_not_its_own_is_refused(live: Live, name: str) -> None:
    """P3, P4, P34. A node that serves then, or ends with another exit code than 5, would be noted as a surprise."""
    async with FAULTS[name].inject(live.stage, Random(1)) as hit:
        assert hit.startswith("node")
    await live.is_sound()


class LastChoice(Random):
    """Chooses what is named last."""

    def choice(self, seq):
        return seq[-1]


async def test_an_emptied_directory_with_bootstrap_is_refused_by_the_peers(live: Live) -> None:
    """The node itself cannot know that it had another life."""
    async with FAULTS["emptied-directory"].inject(live.stage, LastChoice(1)) as hit:
        assert "with --bootstrap" in hit
    await live.is_sound()


@pytest.mark.long
async def test_a_node_waits_for_what_comes_late_at_boot(live: Live) -> None:
    """Any other exit code than 75 would be noted as a surprise: a service manager would leave the node down."""
    async with FAULTS["late-at-boot"].inject(live.stage, LastChoice(1)) as hit:
        assert "certificate" in hit
    async with FAULTS["late-at-boot"].inject(live.stage, Random(2)) as hit:
        assert hit.startswith("node")
    await live.is_sound()


@pytest.mark.parametrize("damage", [flip, cut_short, misplace, remove_one])
@pytest.mark.parametrize("seed", range(8))
async def test_a_damage_changes_one_file_and_says_which(tmp_path: Path, damage: Damage, seed: int) -> None:
    directory = tmp_path / "node"
    write_files(directory, FILES)
    how = damage(directory, Random(seed))
    after = read_files(directory)
    changed = [name for name in FILES if after.get(name) != FILES[name]]
    assert len(changed) <= 1  # a copied part may hold what was there
    assert all(name in how for name in changed)
    if damage is not remove_one:
        assert after["lock"] == FILES["lock"]

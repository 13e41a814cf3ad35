"""Creates the data directories of a new cluster from a backup.

The new cluster has its own identity, so it refuses members and clients of the old one (P34). Revisions, lease numbers
and session numbers all start at one number, which `first_revision` chooses and the first leader raises (P87). Sessions
are not restored, so the retry of an earlier write gets an unknown outcome (P25). Leases keep their remaining time.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from shutil import rmtree
from typing import Any

from paxoskv.backup.first_revision import first_revision, pending_raise
from paxoskv.backup.reader import Backup
from paxoskv.backup.schema import BackupMetadata
from paxoskv.backup.users_and_roles import features
from paxoskv.kv.limits import LEASES_DEFAULT, SESSIONS_DEFAULT, Caps, KvLimits
from paxoskv.kv.operations import ETCD, EXPIRING, LARGE_STORE, RESTORE_RAISE, SET_QUOTA
from paxoskv.kv.permissions import Permissions
from paxoskv.kv.snapshots.snapshot import LEASES, RIGHTS, compose
from paxoskv.kv.state.initial_state import founding_head
from paxoskv.paxos.ballot import Ballot
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoint_framing import Head
from paxoskv.storage.checkpoints import NEWEST, Checkpoints
from paxoskv.storage.data_directory import (
    UNFINISHED_NAME,
    check_finished,
    make_directory,
    mark_finished,
    mark_unfinished,
)
from paxoskv.storage.identity import Identity
from paxoskv.storage.journal_creation import create_journal
from paxoskv.storage.lockfile import DirectoryLock


async def found_node(
    backup: Backup,
    directory: Path,
    cluster: str,
    node: int,
    limits: KvLimits,
    revision: int = 0,
    token: str | None = None,
    sibling: Path | None = None,
) -> None:
    """Create the data directory of one founding member. All members get the same state.

    revision: the operator's lower bound for the revision. token: the new cluster's secret, or None to omit the users.
    sibling: the directory of a member that was just founded with the same arguments. Its state is copied.
    The journal is created first. It names the checkpoint that it continues, and no node starts without that checkpoint.
    Raises: BackupDamaged, StorageError.
    """
    facts = backup.facts
    head = Head(facts.slot, Ballot(facts.ballot_round, 0))
    with DirectoryLock(directory):
        create_journal(directory, Identity.new(cluster, node), head)
        rights = Permissions() if token is None else backup.rights.inherited(token.encode())
        if sibling is None:
            pieces = _pieces(backup, limits, rights, cluster, revision)
        else:
            pieces = Checkpoints(Folder(sibling)).read(NEWEST)
        await Checkpoints(Folder(directory)).save(head, pieces)


async def _pieces(
    backup: Backup, limits: KvLimits, rights: Permissions, cluster: str, revision: int
) -> AsyncIterator[bytes]:
    facts = backup.facts
    start = first_revision(facts, revision), pending_raise(facts, revision)
    digests = backup.contents, backup.leases_digest
    head: dict[str, Any] = {"cluster": cluster}
    set_limits: tuple[int, ...] = ()
    if facts.leases_max or facts.sessions_max or facts.quota_bytes:
        caps = _caps(facts, limits)
        head |= {"caps": caps, "quota": facts.quota_bytes}
        set_limits = (caps.leases_max, caps.sessions_max, facts.quota_bytes)
    head |= founding_head(limits, facts.slot, facts.log_time_ms, *start, *digests, rights, set_limits)
    # An older version would never expire these keys, would lock users out, and would ignore the limits and the raise.
    used = {RESTORE_RAISE: True, EXPIRING: backup.has_expiring, ETCD: backup.has_newer_leases}
    used |= {LARGE_STORE: bool(set_limits), SET_QUOTA: bool(facts.quota_bytes)}
    head["features"] = sorted(features(rights).union(filter(used.get, used)))
    small = [(LEASES, backup.held_leases()), (RIGHTS, rights.held())]
    for piece in compose(head, small, backup.records()):
        yield piece


def _caps(facts: BackupMetadata, limits: KvLimits) -> Caps:
    """Return the limits on counts of the backup, except those that the new cluster's configuration sets."""
    caps = Caps(limits.leases_max, limits.sessions_max).lifted()
    if facts.leases_max and limits.leases_max == LEASES_DEFAULT:
        caps = caps._replace(leases_max=facts.leases_max)
    if facts.sessions_max and limits.sessions_max == SESSIONS_DEFAULT:
        caps = caps._replace(sessions_max=facts.sessions_max)
    return caps


class NotEmpty(Exception):
    """A directory is not empty. The message says what to do."""


@contextmanager
def whole_or_nothing(directory: Path, command: str) -> Iterator[None]:
    """Let the block fill a missing or empty directory. If the block fails, the directory is restored.

    If the process dies meanwhile, the directory stays marked as unfinished (P55). command: the command to repeat then.
    Raises: NotEmpty, StorageError, OSError.
    """
    existed = directory.is_dir()
    if existed:
        check_finished(directory)
        if found := _contents(directory):
            raise NotEmpty(
                f"{directory} is not empty: it contains {found[0].name}. Choose another directory, or remove this one"
            )
    make_directory(directory)
    try:
        mark_unfinished(directory, command)
        yield
        mark_finished(directory)
    except BaseException:
        with suppress(OSError):
            _clear(directory)
            if not existed:
                directory.rmdir()
        raise


def _contents(directory: Path) -> list[Path]:
    """Return what a directory holds, apart from the folder that a freshly formatted volume has. Raises: OSError."""
    return [path for path in directory.iterdir() if path.name != "lost+found"]


def _clear(directory: Path) -> None:
    """Empty a directory, and remove its unfinished mark last. Raises: OSError."""
    for path in sorted(_contents(directory), key=lambda path: path.name == UNFINISHED_NAME):
        rmtree(path) if path.is_dir() else path.unlink()

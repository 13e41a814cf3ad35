"""Turns a node's copy of its state, read from standard input, into a backup that `etcdctl snapshot save` accepts.

A node runs this as a process. In one of its threads, the work would compete with the event loop for the interpreter.
"""

from __future__ import annotations

import sys
from pathlib import Path

from paxoskv.backup.destinations import NamedFile
from paxoskv.backup.schema import SEAL_BYTES, BackupDamaged
from paxoskv.backup.writer import BackupWriter, StateDamaged

_PADDING_BYTES = (32 - SEAL_BYTES) % 512
"""etcdctl wants a size of 32 more than a multiple of 512. The size of an SQLite database is such a multiple."""


def main(path: str, cluster: str, node: str) -> None:
    """Write the backup to `path`, or exit with the reason."""
    draft = BackupWriter(NamedFile(Path(path), overwrite=True))
    try:
        draft.begin()
        while data := sys.stdin.buffer.read(1 << 20):
            draft.take(data)
        draft.finish(cluster, int(node), _PADDING_BYTES)
    except (StateDamaged, BackupDamaged, OSError) as error:
        sys.exit(str(error))
    finally:
        draft.discard()


if __name__ == "__main__":
    main(*sys.argv[1:])

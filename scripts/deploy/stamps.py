"""Which trial runs which files of deploy/, and the stamps of the trials that have passed."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from scripts.deploy.files import DEPLOY, ROOT
from scripts.etcd.tools import output

STAMPS = ROOT / "build/release/deploy"
TRIED = {
    "systemd": ("paxoskv@.service",),
    "backups": ("paxoskv-backup.service", "paxoskv-backup.timer"),
    "image": ("Containerfile",),
    "compose": ("compose.yaml",),
    "embedded-compose": ("embedded-compose.yaml", "embedded-app.py"),
    "power": ("paxoskv@.service",),
    "kubernetes": ("kubernetes.yaml", "embedded-kubernetes.yaml", "embedded-app.py"),
    "alerts": ("alerts.yml",),
}
"""The files that each trial runs. Its stamp depends on these alone, and not on the package."""
_PREPARATIONS = {
    **dict.fromkeys(("systemd", "backups", "image", "power"), ("download",)),
    **dict.fromkeys(("compose", "embedded-compose"), ("download", "image")),
}
_PROSE = re.compile(r"^ *#(?!   ).*\n", re.MULTILINE)
"""Comments do not count, except for the indented commands and examples in a header."""


@contextmanager
def stamping(trial: str) -> Iterator[None]:
    """If the block succeeds, note that the trial has passed, with the texts that its files had when it began."""
    stamp, digest = STAMPS / f"{trial}.passed", _digest(trial)
    stamp.unlink(missing_ok=True)
    yield
    STAMPS.mkdir(parents=True, exist_ok=True)
    stamp.write_text(digest)


def open_trials(release: str) -> list[str]:
    """Return the trials whose files have changed since the commit `release`, and have not passed as they are now."""
    passed = {stamp.stem: stamp.read_text() for stamp in STAMPS.glob("*.passed")}
    return [trial for trial in TRIED if _digest(trial) not in (passed.get(trial), _digest(trial, release))]


def with_preparations(trials: Sequence[str]) -> list[str]:
    """Return the steps of `scripts.deploy` that these trials need, and the trials, in a working order."""
    return list(dict.fromkeys(step for trial in trials for step in (*_PREPARATIONS.get(trial, ()), trial)))


def _digest(trial: str, commit: str | None = None) -> str:
    """Return the hash of a trial's files, as they are now or as they were in a commit."""
    texts = [_PROSE.sub("", _text(name, commit)) for name in TRIED[trial]]
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()


def _text(name: str, commit: str | None) -> str:
    if commit is None:
        return (DEPLOY / name).read_text()
    existed = output("git", "-C", DEPLOY, "ls-tree", commit, name)
    return output("git", "-C", DEPLOY, "show", f"{commit}:./{name}") if existed else ""

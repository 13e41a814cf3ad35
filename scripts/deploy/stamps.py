"""Which trial runs which files, and the stamps of the trials that have passed."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from scripts.deploy.files import ROOT
from scripts.etcd.tools import output

STAMPS = ROOT / "scripts/deploy/passed"
"""The stamps are committed, because the trials take hours, and a pass depends on the files and not on the clone."""
TRIED = {
    "systemd": ("paxoskv@.service",),
    "upgrade": ("paxoskv@.service",),
    "backups": ("paxoskv-backup.service", "paxoskv-backup.timer"),
    "image": ("Containerfile",),
    "compose": ("compose.yaml",),
    "embedded-compose": ("embedded-compose.yaml", "embedded-app.py"),
    "power": ("paxoskv@.service",),
    "kubernetes": ("kubernetes.yaml", "embedded-kubernetes.yaml", "embedded-app.py"),
    "alerts": ("alerts.yml",),
}
"""The files of deploy/ that each trial runs."""
TRIED_SOURCES = {"power": ("paxoskv/storage", "paxoskv/backup", "paxoskv/internal/flushing.py")}
"""The code that a trial is there to test. A stamp does not depend on the rest of the package."""
_PREPARATIONS = {
    **dict.fromkeys(("systemd", "upgrade", "backups", "image", "power"), ("download",)),
    **dict.fromkeys(("compose", "embedded-compose"), ("download", "image")),
}
_PROSE = re.compile(r"^ *#(?!   ).*\n", re.MULTILINE)
"""Comments do not count, except for the indented commands and examples in a header."""


@contextmanager
def stamping(trial: str) -> Iterator[None]:
    """If the block succeeds, note that the trial has passed, with the texts that its files had when it began."""
    stamp, digest = STAMPS / trial, _digest(trial)
    stamp.unlink(missing_ok=True)
    yield
    STAMPS.mkdir(parents=True, exist_ok=True)
    stamp.write_text(f"{digest}\n")


def open_trials(release: str) -> list[str]:
    """Return the trials whose files have changed since the commit `release`, and have not passed as they are now."""
    passed = {stamp.name: stamp.read_text().strip() for stamp in STAMPS.glob("*")}
    return [trial for trial in TRIED if _digest(trial) not in (passed.get(trial), _digest(trial, release))]


def with_preparations(trials: Sequence[str]) -> list[str]:
    """Return the steps of `scripts.deploy` that these trials need, and the trials, in a working order."""
    return list(dict.fromkeys(step for trial in trials for step in (*_PREPARATIONS.get(trial, ()), trial)))


def _digest(trial: str, commit: str | None = None) -> str:
    """Return the hash of a trial's files, as they are now or as they were in a commit."""
    texts = [_PROSE.sub("", _text(f"deploy/{name}", commit)) for name in TRIED[trial]]
    for path in TRIED_SOURCES.get(trial, ()):
        texts += [f"{name}\0{_text(name, commit)}" for name in _modules(path, commit)]
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()


def _modules(path: str, commit: str | None) -> list[str]:
    """Return the Python files at a path of the repository, which is a file or a folder."""
    if commit is None:
        names = [str(file.relative_to(ROOT)) for file in (ROOT / path, *(ROOT / path).rglob("*")) if file.is_file()]
    else:
        names = output("git", "-C", ROOT, "ls-tree", "-r", "--name-only", commit, path).splitlines()
    return sorted(name for name in names if name.endswith(".py"))


def _text(name: str, commit: str | None) -> str:
    if commit is None:
        return (ROOT / name).read_text()
    existed = output("git", "-C", ROOT, "ls-tree", commit, name)
    return output("git", "-C", ROOT, "show", f"{commit}:{name}") if existed else ""

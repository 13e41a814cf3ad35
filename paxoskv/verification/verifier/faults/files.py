"""Faults in the files of a stopped node. At most a minority is damaged at a time, which the cluster must tolerate.

Three outcomes are correct: the damage is harmless, it is repaired from the peers, or the node refuses to serve (exit
code 5) and names the remedy. After a refusal the original files are put back, which is safe because the node has sent
nothing since. Silent damage would show in the history and the digests.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from random import Random

from paxoskv.launcher.ports import LOOPBACK, Ports
from paxoskv.launcher.process import NodeProcess
from paxoskv.node.runtime.exits import NOT_YET, QUARANTINED
from paxoskv.storage.file_safeguards import BALLAST_NAME
from paxoskv.storage.journal import Journal
from paxoskv.storage.lockfile import LOCK_NAME
from paxoskv.verification.verifier.cluster_under_test import ANSWER_TIMEOUT_S, CATCH_UP_TIMEOUT_S, ClusterUnderTest
from paxoskv.verification.verifier.faults.base import Lane, fault

FLIPS_MAX = 4
PROGRESS_S = 1.0
PROGRESS_TIMEOUT_S = 20.0
"""How long to wait for a node to make progress after its backup was taken, which makes the backup stale."""

TLS_FILES = ("ca", "cert", "key")

Damage = Callable[[Path, Random], str]
"""Damages a directory and returns a description."""


@fault("flip-bytes", "flip bits in the files of a stopped node", "R12 P5 I3", Lane.NODES, hold_s=(0, 0))
async def _flip_bytes(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    yield await _damage_and_restart(stage, random, flip)


@fault("truncate", "cut files of a stopped node short, or to nothing", "R13", Lane.NODES, hold_s=(0, 0))
async def _truncate(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    yield await _damage_and_restart(stage, random, cut_short)


@fault("delete-file", "remove one file of a stopped node", "R13", Lane.NODES, hold_s=(0, 0))
async def _delete_file(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    yield await _damage_and_restart(stage, random, remove_one)


@fault(
    "copy-chunk",
    "overwrite a part of a stopped node's file by another part of it",
    "R13 S12",
    Lane.NODES,
    hold_s=(0, 0),
)
async def _copy_chunk(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    yield await _damage_and_restart(stage, random, misplace)


@fault(
    "emptied-directory",
    "start a node on an empty directory, with and without bootstrapping",
    "R14 S15 P3",
    Lane.NODES,
    hold_s=(0, 0),
)
async def _emptied_directory(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.founder(random)
    arguments = random.choice(((), ("--bootstrap",)))
    await stage.cluster.kill(node)
    directory = stage.cluster.member(node).directory
    kept = _set_aside(directory)
    directory.mkdir(mode=0o700)
    code = QUARANTINED if arguments else NOT_YET
    await _must_be_refused(stage, node, "its directory is empty", *arguments, code=code)
    await stage.cluster.kill(node)
    _put_back(kept, directory)
    yield f"node {node}" + " with --bootstrap" * bool(arguments)
    await stage.bring_back(node)


@fault("swapped-directories", "start two nodes on each other's directory", "R14 P34", Lane.NODES, hold_s=(0, 0))
async def _swapped_directories(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    founders = stage.cluster.founders
    nodes = random.sample(founders if len(founders) > 1 else stage.cluster.nodes, 2)
    await asyncio.gather(*(stage.cluster.kill(node) for node in nodes))
    first, second = (stage.cluster.member(node).directory for node in nodes)
    _swap(first, second)
    await asyncio.gather(*(_must_be_refused(stage, node, "its directory is another node's") for node in nodes))
    await asyncio.gather(*(stage.cluster.kill(node) for node in nodes))
    _swap(first, second)
    yield f"nodes {nodes[0]} and {nodes[1]}"
    await stage.bring_back_all(nodes)


@fault(
    "stale-backup",
    "start a node on a copy of its directory that is a second old",
    "R14 S14 P4",
    Lane.NODES,
    hold_s=(0, 0),
)
async def _stale_backup(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.founder(random)
    directory = stage.cluster.member(node).directory
    backup = directory.with_suffix(".backup")
    await stage.cluster.kill(node)
    await asyncio.to_thread(shutil.copytree, directory, backup)
    await stage.bring_back(node)
    await stage.bring_up_to_date(node)
    has_gone_on = await _goes_on(stage, node)
    await stage.cluster.kill(node)
    kept = _set_aside(directory)
    backup.rename(directory)
    if has_gone_on:
        await _must_be_refused(stage, node, "its directory is an old copy")
    if stage.cluster.member(node).runs:
        shutil.rmtree(kept)  # the node has continued from the old copy, so that is its state now
    else:
        _put_back(kept, directory)
    yield f"node {node}" if has_gone_on else ""  # a copy that is not stale is no fault
    await stage.bring_back(node)


@fault("late-at-boot", "start a node before its disk or its certificate is available", "R34", Lane.NODES, hold_s=(0, 0))
async def _late_at_boot(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.founder(random)
    what = random.choice(("disk", "certificate"))
    await stage.cluster.kill(node)
    directory = stage.cluster.member(node).directory
    why = f"its {what} is not there yet"
    if what == "disk":
        kept = _set_aside(directory)
        await _must_be_refused(stage, node, why, code=NOT_YET)
        await stage.cluster.kill(node)
        _put_back(kept, directory)
    else:
        absent = directory.with_suffix(".pem")
        await _must_be_refused(stage, node, why, *(f"--tls-{part}={absent}" for part in TLS_FILES), code=NOT_YET)
        await stage.cluster.kill(node)
    yield f"node {node}, {what}"
    await stage.bring_back(node)


@fault("foreign-directory", "start a node on the directory of another cluster", "R14 P34", Lane.NODES, hold_s=(0, 0))
async def _foreign_directory(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.founder(random)
    await stage.cluster.kill(node)
    directory = stage.cluster.member(node).directory
    kept = _set_aside(directory)
    await Journal.found(directory, "another cluster", node)
    await _must_be_refused(stage, node, "its directory is of another cluster")
    await stage.cluster.kill(node)
    _put_back(kept, directory)
    yield f"node {node}"
    await stage.bring_back(node)


@fault(
    "copied-member", "a copy of a member runs beside it, and dials the others", "R14 R37 P3", Lane.NODES, hold_s=(1, 3)
)
async def _copied_member(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    """The copy may be refused and exit, or keep running alone. The others must accept only the real member."""
    member = stage.cluster.member(stage.founder(random))
    await stage.cluster.kill(member.number)
    with tempfile.TemporaryDirectory() as root:
        copied, ports = Path(root, "copy"), Ports()
        await asyncio.to_thread(shutil.copytree, member.directory, copied)
        await stage.bring_back(member.number)
        command = [f"--config={member.config_file}", f"--dir={copied}"]
        command += [f"--listen-{whom}={LOOPBACK}:{ports.take()}" for whom in ("client", "peer", "http")]
        copy = NodeProcess(command, Path(root, "log"), member.build)
        try:
            yield f"node {member.number}"
            if copy.exit_code not in (None, QUARANTINED):
                stage.surprise(f"a copy of node {member.number} ended with {copy.exit_code}: {copy.last_words()}")
        finally:
            await copy.kill()
            ports.release()
    await stage.bring_up_to_date(member.number)


# Damages


def flip(directory: Path, random: Random) -> str:
    """Flip one or a few bits of one file."""
    file = _pick(directory, random)
    content = bytearray(file.read_bytes())
    flips = random.randint(1, FLIPS_MAX)
    for _ in range(flips):
        bit = random.randrange(len(content) * 8)
        content[bit // 8] ^= 1 << bit % 8
    file.write_bytes(content)
    return f"{file.name}, {flips} bits"


def cut_short(directory: Path, random: Random) -> str:
    """Truncate one file, in a third of the cases to zero bytes."""
    file = _pick(directory, random)
    size = random.choice((0, random.randrange(file.stat().st_size), random.randrange(file.stat().st_size)))
    with file.open("r+b") as stream:
        stream.truncate(size)
    return f"{file.name} to {size} bytes"


def remove_one(directory: Path, random: Random) -> str:
    """Remove one file, which may be an empty one."""
    file = random.choice(sorted(path for path in directory.iterdir() if path.is_file()))
    file.unlink()
    return file.name


def misplace(directory: Path, random: Random) -> str:
    """Write a part of a file over another part of it, as a misdirected write does."""
    file = _pick(directory, random)
    content = bytearray(file.read_bytes())
    size = min(random.choice((64, 512, 4096)), len(content))
    whence, whither = (random.randrange(len(content) - size + 1) for _ in range(2))
    content[whither : whither + size] = content[whence : whence + size]
    file.write_bytes(content)
    return f"{file.name}, {size} bytes"


def _pick(directory: Path, random: Random) -> Path:
    """Return a non-empty file, regardless of its size. The ballast is chosen less often."""
    files = sorted(path for path in directory.iterdir() if path.is_file() and path.stat().st_size)
    files = [path for path in files if path.name != LOCK_NAME]
    return random.choices(files, [1 if path.name == BALLAST_NAME else 5 for path in files])[0]


# Restarting a damaged node


async def _damage_and_restart(stage: ClusterUnderTest, random: Random, damage: Damage) -> str:
    """Damage one stopped node, start it, and make sure that it serves again in the end."""
    node = stage.founder(random)
    await stage.cluster.kill(node)
    directory = stage.cluster.member(node).directory
    kept = directory.with_suffix(".kept")
    await asyncio.to_thread(shutil.copytree, directory, kept)
    how = damage(directory, random)
    refused = await _is_refused(stage, node, how)
    if refused:
        _put_back(kept, directory)
        await stage.bring_back(node)
        await stage.bring_up_to_date(node)
    else:
        shutil.rmtree(kept)
    return f"node {node}, {how}: " + ("quarantined" if refused else "harmless or repaired")


async def _is_refused(stage: ClusterUnderTest, node: int, how: str) -> bool:
    """Start a damaged node, and return whether it refused to serve. Serving and catching up is correct too."""
    process = await stage.cluster.start(node, may_end=True)
    answers = await stage.cluster.wait_until_it_answers(node, ANSWER_TIMEOUT_S)
    if answers and await stage.cluster.wait_until_caught_up(node, CATCH_UP_TIMEOUT_S):
        stage.cluster.expect_life(process)
        return False
    if process.exit_code not in (QUARANTINED, NOT_YET):
        stage.surprise(f"node {node} neither serves nor refuses with {how}: {process.exit_code} {process.last_words()}")
        await stage.cluster.kill(node)
    return True


async def _must_be_refused(
    stage: ClusterUnderTest, node: int, why: str, *arguments: str, code: int = QUARANTINED
) -> None:
    """Start a node that has to refuse its directory."""
    process = await stage.cluster.start(node, *arguments, may_end=True)
    if not await stage.ends(node, process, code, why):
        stage.surprise(f"node {node} serves although {why}: it must exit with code {code}")
        stage.cluster.expect_life(process)


async def _goes_on(stage: ClusterUnderTest, node: int) -> bool:
    """Wait until a node has applied more slots than now, and return whether it did."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + PROGRESS_TIMEOUT_S
    before = await stage.cluster.status(node)
    while loop.time() < deadline_s:
        await asyncio.sleep(PROGRESS_S)
        after = await stage.cluster.status(node)
        if before is not None and after is not None and after["applied_slot"] > before["applied_slot"]:
            return True
        before = before or after
    return False


def _set_aside(directory: Path) -> Path:
    kept = directory.with_suffix(".kept")
    directory.rename(kept)
    return kept


def _put_back(kept: Path, directory: Path) -> None:
    if directory.exists():
        shutil.rmtree(directory)
    kept.rename(directory)


def _swap(first: Path, second: Path) -> None:
    aside = _set_aside(first)
    second.rename(first)
    aside.rename(second)

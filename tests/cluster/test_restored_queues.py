"""No restore repeats the number or the id of an item (P90)."""

import subprocess
import sys
from datetime import UTC, datetime

import paxoskv
from paxoskv.launcher.process import THIS, NodeProcess
from paxoskv.recipes.base import clock_periods
from tests.support import LOOPBACK

YEARLY = "0 0 1 1 *"


async def test_two_restores_of_one_backup_repeat_only_the_ids_of_what_the_backup_has(tmp_path, ports, monkeypatch):
    peer, endpoint = (f"{LOOPBACK}:{port}" for port in ports.take(2))
    backup, old_ids, new_items = tmp_path / "backup", [], []

    def run(*words):
        subprocess.run([sys.executable, "-m", "paxoskv", *words], check=True, capture_output=True)

    async def drain(queue):
        items = []
        for _ in range(await queue.size()):
            async with queue.claim(60) as item:
                items.append(item)
        return items

    for life in range(3):
        flags = [
            "--dir",
            str(tmp_path / str(life)),
            "--node",
            "1",
            "--cluster",
            f"1={peer}",
            "--cluster-token",
            str(life),
        ]
        if life:
            run("restore", backup, *flags)
        process = NodeProcess(
            [*flags, "--listen-client", endpoint, *["--bootstrap"] * (not life)], tmp_path / "log", THIS
        )
        try:
            async with paxoskv.connect(endpoint, timeout_s=60) as kv:
                old, later = paxoskv.Queue(kv, "old"), paxoskv.Queue(kv, "created later")
                if not life:
                    assert await old.put("plain") == 1
                    await old.put("single", key="single", at=datetime.now(UTC))
                    with monkeypatch.context() as patch:
                        patch.setattr(clock_periods, "now_s", lambda: 0.0)
                        await old.put("cron", key="cron", cron=YEARLY)
                    run("backup", backup, "--endpoints", endpoint)
                await later.put_all(["new"] * 3)
                old_ids.append({item.value: item.id for item in await drain(old)})
                await old.put("new")
                await old.put("new", key="single")
                await kv.txn(then=[await old.putting("new")])
                new_items += [
                    (item.id, (queue, item.number)) for queue in (0, 1) for item in await drain((old, later)[queue])
                ]
        finally:
            await process.kill()
    assert (len(old_ids[0]), old_ids[1], old_ids[2]) == (3, old_ids[0], old_ids[0])
    ids, numbers = map(set, zip(*new_items, strict=True))
    assert len(ids - set(old_ids[0].values())) == len(numbers) == 3 * 6

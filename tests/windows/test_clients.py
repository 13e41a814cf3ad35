"""Both clients and all recipes on Windows, against three nodes on this system."""

import re
import signal
import stat
from doctest import ELLIPSIS, NORMALIZE_WHITESPACE, OutputChecker
from pathlib import Path

import pytest

import paxoskv
from tests.backup.making import verified_backup
from tests.manual import blocks, read
from tests.support import wait_for
from tests.windows import programs
from tests.windows.laptop import only_windows, output_of

pytestmark = pytest.mark.cluster
both_clusters = pytest.mark.parametrize("cluster", ["plain", "secured"], indirect=True)

EXAMPLES = {
    "docs/client.md": ["connect"],
    "docs/recipes.md": [name for name in paxoskv.sync.__all__ if f"\n## {name}\n" in read("docs/recipes.md")],
    "docs/jobs.md": ["PeriodicJob", "Scheduler"],
    "docs/settings.md": ["Settings"],
    "docs/redis.md": ["Lock"],
}


@pytest.mark.parametrize(("page", "name"), [(page, name) for page, names in EXAMPLES.items() for name in names])
def test_the_first_example_of_the_manual_works(laptop, page, name):
    block = next(one for one in blocks(page) if one.language == "python" and re.search(rf"\b{name}\(", one.text))
    client = "" if "connect(" in block.text else "import paxoskv\nkv = paxoskv.sync.connect(timeout_s=60)\n"
    with laptop.python("-") as process:
        out = output_of(process, (client + block.text).encode(), may_warn=True).decode()
    assert block.output is None or OutputChecker().check_output(block.output, out, ELLIPSIS | NORMALIZE_WHITESPACE), out


def test_the_tour_finds_the_recipes_in_the_manual():
    assert {"Barrier", "Election", "Lock", "Partitioner"} <= set(EXAMPLES["docs/recipes.md"])


@both_clusters
@pytest.mark.parametrize(
    "program", [programs.use_blocking_client, programs.use_asyncio_client, programs.use_asyncio_recipes]
)
def test_a_client_works(laptop, program):
    assert laptop.run(program) == ""


@pytest.mark.parametrize("cluster", ["secured"], indirect=True)
def test_a_wrong_password_is_refused(laptop):
    assert laptop.run(programs.log_in_with_a_wrong_password).strip() == "refused"


def test_a_job_follows_its_time_zone(laptop):
    assert laptop.run(programs.print_when_a_job_is_due).strip().endswith("T03:30:00+05:45")


@both_clusters
def test_a_backup_is_complete_and_private_and_leaves_no_draft(laptop, kv):
    kv.put("saved", programs.LARGE)
    laptop.run(programs.back_up, "monday.db")
    (file,) = laptop.directory.iterdir()
    assert verified_backup(file).facts.keys == kv.count("").key_count
    assert not file.stat().st_mode & stat.S_IRWXO  # Wine derives the mode from the access control list.


@only_windows
def test_a_backup_can_go_to_a_share(laptop):
    host = Path(laptop.run(programs.print_wine_prefix).strip(), "dosdevices", "unc", "files")
    host.parent.mkdir(exist_ok=True)
    host.unlink(missing_ok=True)
    host.symlink_to(laptop.directory.parent)
    share = rf"\\files\{laptop.directory.name}"
    laptop.run(programs.back_up, rf"{share}\client.db")
    laptop.command("backup", rf"{share}\command.db")
    host.unlink()
    assert sorted(verified_backup(file).path.name for file in laptop.directory.iterdir()) == ["client.db", "command.db"]


def test_only_one_writer_gets_a_draft(laptop):
    laptop.run(programs.lock_a_draft_twice)
    assert list(laptop.directory.iterdir()) == []


@pytest.mark.parametrize("program", [programs.wait_for_a_lock, programs.wait_for_a_lock_with_asyncio])
def test_ctrl_c_ends_the_wait_for_a_lock(laptop, kv, program):
    with paxoskv.sync.Lock(kv, "busy", ttl_s=60), laptop.program(program) as process:
        wait_for(lambda: kv.count("busy/").key_count == 2)
        process.send_signal(signal.SIGINT)  # Wine turns it into the event of a console.
        assert output_of(process).strip() == b"interrupted"
        assert kv.count("busy/").key_count == 1


@both_clusters
@pytest.mark.parametrize("program", [programs.count_until_stopped, programs.count_until_stopped_with_asyncio])
def test_a_lock_and_a_watch_survive_the_leader_and_each_write_counts_once(laptop, cluster, kv, program):
    def count():
        return int(kv.get("failover-count").value or 0)

    kv.delete("failover-count")
    kv.delete("failover-stop")
    leader = cluster.leader()
    with laptop.program(program) as process:
        wait_for(lambda: count() or process.poll() is not None)
        cluster.stop(leader)
        before = count()
        wait_for(lambda: count() > before + 1 or process.poll() is not None)
        kv.put("failover-stop", "")
        cluster.start(leader)
        assert int(output_of(process, may_warn=True)) == count() > before + 1


@only_windows
def test_the_blocking_client_has_a_proactor_and_leases_have_a_clock_that_counts_standby(laptop):
    """P24."""
    assert laptop.run(programs.check_loop_and_clock) == ""

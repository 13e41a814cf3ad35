"""The commands on Windows, against three nodes on this system."""

import json
import signal
import stat

import pytest

from paxoskv.cli.app import COMMANDS, UNIX_ONLY
from scripts.cluster import http_endpoint
from tests.backup.making import verified_backup
from tests.windows import programs
from tests.windows.laptop import PATIENCE_S, WINES_COMPLAINT, only_windows

pytestmark = pytest.mark.cluster

BINARY = bytes(range(256)) + b"\r\n\x1a\n"
"""In text, Windows changes line ends, and takes Ctrl-Z for the end."""
KEY = "größe/日本"


@pytest.fixture
def command(laptop):
    return lambda *arguments, **options: laptop.command("--timeout=60", *arguments, **options)


@pytest.mark.parametrize("cluster", ["plain", "secured"], indirect=True)
def test_pipes_carry_binary_values_and_text_in_utf8_with_line_feeds(command, kv):
    command("put", "binary", "-", given=BINARY)
    assert kv.get("binary").value == command("get", "binary", "--raw") == BINARY
    command("put", KEY, "weiß")
    assert command("get", KEY) == "weiß\n".encode()


def test_the_shell_reads_a_script_with_the_line_ends_of_windows(command):
    assert command("shell", given=f"put {KEY} süß\r\nget {KEY}\r\n".encode()).endswith("\nsüß\n".encode())


def test_an_export_can_be_imported(command, laptop, kv):
    kv.put("moved/binary", BINARY)
    exported = command("export", "moved/")
    assert b"\r" not in exported
    kv.delete("moved/binary")
    command("import", "-", given=exported)
    assert kv.get("moved/binary").value == BINARY


@pytest.mark.parametrize("mode", [0o600, 0o644])
def test_an_export_is_private_whatever_it_replaces(command, laptop, kv, mode):
    kv.put("exported", "")
    file = laptop.directory / "keys.jsonl"
    file.touch()
    file.chmod(mode)
    command("export", "--file", file.name)
    assert b"exported" in file.read_bytes()
    assert not file.stat().st_mode & stat.S_IROTH


def test_backups_go_to_a_pipe_and_to_a_folder(command, laptop, kv):
    kv.put("saved", BINARY)
    (laptop.directory / "piped.db").write_bytes(command("backup", "-"))
    assert verified_backup(laptop.directory / "piped.db").facts.keys == kv.count("").key_count
    (folder := laptop.directory / "daily").mkdir()
    command("backup", "--keep-days=1", folder.name)
    (file,) = folder.iterdir()
    assert verified_backup(file).facts.keys
    assert not file.stat().st_mode & stat.S_IRWXO


@pytest.mark.parametrize("cluster", ["secured"], indirect=True)
def test_a_login_saves_a_private_token_for_later_commands(command, laptop):
    command("login")
    del laptop.variables["PAXOSKV_USER"], laptop.variables["PAXOSKV_PASSWORD"]
    command("put", "key", "value")
    assert not (laptop.directory / "paxoskv" / "logins.json").stat().st_mode & stat.S_IRWXO


@pytest.mark.parametrize(
    ("line", "word"),
    [("status", "leader"), ("top --limit=1", "leader"), ("member list", "voter"), ("limit list", "quota")],
)
def test_a_command_describes_the_cluster(command, line, word):
    assert word in command(*line.split()).decode()


def test_a_watch_survives_the_leader_and_ends_at_ctrl_c(laptop, cluster, kv):
    first = kv.put("watched", "before").revision
    leader = cluster.leader()
    arguments = "watch", "watched", f"--revision={first}", "--timeout=60", "-o", "json"
    with laptop.python("-m", "paxoskv", *arguments) as process:
        assert json.loads(process.stdout.readline())["value"] == "before"
        cluster.stop(leader)
        kv.put("watched", "after")
        cluster.start(leader)
        assert json.loads(process.stdout.readline())["value"] == "after"
        process.send_signal(signal.SIGINT)
        out, errors = process.communicate(timeout=PATIENCE_S)
    assert (process.returncode, out) == (128 + signal.SIGINT, b""), errors
    assert b"Traceback" not in WINES_COMPLAINT.sub(b"", errors)


def test_the_help_lists_every_command(command):
    listed = {
        line.split()[0] for line in command("--help").decode().splitlines() if line.startswith("  ") and line.strip()
    }
    assert listed >= set(COMMANDS)


def test_ctrl_c_makes_a_leader_resign(laptop, command, kv):
    with laptop.python("-m", "paxoskv", "elect", "chief", "ana", "--ttl=600", "--timeout=60") as process:
        assert process.stdout.readline()
        assert b"ana" in command("elect", "chief", "--who")
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=PATIENCE_S)
    assert kv.count("chief/").key_count == 0


def test_a_reader_that_leaves_ends_a_command_quietly(laptop, kv):
    kv.put("long", programs.LARGE)
    assert int(laptop.run(programs.leave_a_pipe_early, "long")) == 128 + signal.SIGPIPE


def test_the_shell_does_not_take_the_null_device_for_a_keyboard(laptop):
    assert laptop.run(programs.start_a_shell_without_input) == ""


@pytest.mark.parametrize("cluster", ["secured"], indirect=True)
def test_keys_are_copied_from_etcds_api(command, plain, kv):
    with plain.connect() as source:
        source.put("etcd/binary", BINARY)
    command("import", "--from-etcd", http_endpoint(1, plain.base_port), "--etcd-prefix=etcd/", "--once")
    assert kv.get("etcd/binary").value == BINARY


@only_windows
@pytest.mark.parametrize(
    "line", [*sorted(UNIX_ONLY), "doctor --dir x", "top --dir x", "watch k --exec x", "lock l -- x", "elect e v -- x"]
)
def test_a_command_that_needs_unix_names_the_remedy_in_one_line(laptop, line):
    with laptop.python("-m", "paxoskv", *line.split()) as process:
        out, errors = process.communicate(timeout=PATIENCE_S)
    assert (process.returncode, out, errors.count(b"\n")) == (2, b"", 1), errors
    assert b"does not work on Windows: run it in WSL or in a container" in errors

"""A real shell reads the commands that messages advise. It finds the user's names in them, and the user's --dir."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

import paxoskv.testing
from paxoskv.cli.admin import member
from paxoskv.cli.common.failures import Failure
from paxoskv.cli.diagnose import status
from paxoskv.cli.local import foreground, members, processes
from paxoskv.cli.local.create_and_preflight import prepare
from paxoskv.cli.local.directory_layout import Layout
from paxoskv.cli.security import certs
from paxoskv.cli.verification import simulate, verify
from paxoskv.client_config import choices
from paxoskv.client_config.access import Access
from paxoskv.diagnosis import problems, suggested_commands, survey
from paxoskv.diagnosis.survey import Survey
from paxoskv.internal.advice import advice
from paxoskv.net import passwords
from paxoskv.node.runtime import ports as node_ports
from paxoskv.storage.lockfile import DirectoryLock
from tests.backup.making import machine_of, sent, write
from tests.cli.advised import advised
from tests.cli.conftest import Call
from tests.cli.directories import born
from tests.shells import AWKWARD, pasted
from tests.support import PortLease

STEERING = "a\tb\nc\x1b[2J`d`"
ESCAPED = r"a\tb\nc\x1b[2J`d`"


@pytest.fixture(autouse=True)
def own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "a password")
    monkeypatch.setitem(passwords._COST, "n", 2)


@pytest.fixture(params=[AWKWARD, STEERING], ids=["quotes", "controls"])
def name(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def layout(name: str, ports: PortLease) -> Layout:
    return born(Path(name), {}, base_port=ports.base(2))


@pytest.fixture(scope="module")
def endpoints() -> Iterator[str]:
    with paxoskv.testing.node() as node:
        yield node.endpoints


@pytest.mark.parametrize(
    ("typed", "remedy"),
    [
        ("cluster pause 1", "cluster start 1"),
        ("cluster add", "cluster up"),
        ("cluster up --nodes 2", "cluster down --wipe"),
        ("cluster up --lease-reads", "cluster down --wipe"),
        ("doctor", "cluster start 1"),
    ],
)
def test_advice_for_a_stopped_cluster(call: Call, name: str, layout: Layout, typed: str, remedy: str) -> None:
    assert [*remedy.split(), "--dir", name] in advised(call(*typed.split(), "--dir", name))


@pytest.mark.parametrize("flag", ["--tls", "--nodes=1"])
def test_advice_for_a_running_cluster(call: Call, name: str, layout: Layout, flag: str) -> None:
    with DirectoryLock(layout.data(1)):
        assert advised(call("cluster", "up", flag, "--dir", name)) == [["cluster", "down", "--dir", name]]


def test_advice_for_a_cluster_that_is_missing_or_was_never_up(call: Call, name: str) -> None:
    assert advised(call("cluster", "status", "--dir", name)) == [["cluster", "up", "--dir", name]]
    Path(name).mkdir()
    choices.write(Path(name), prepare(Path(name), 1, None, None, False, {}).choices)
    assert advised(call("cluster", "start", "1", "--dir", name)) == [["cluster", "up", "--dir", name]]


def test_doctor_advises_to_start_the_cluster_that_it_was_given(
    call: Call, name: str, layout: Layout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("paxoskv.cli.common.options.LOCAL_ENDPOINTS", layout.endpoints[0])
    outcome = call("doctor", "--dir", name, "--endpoints", layout.endpoints[0])
    assert advised(outcome.err) == [["cluster", "up", "--dir", name]]


def test_the_diagnostic_commands_that_doctor_advises_keep_its_directory(
    call: Call, name: str, layout: Layout, monkeypatch: pytest.MonkeyPatch
) -> None:
    remedy = advice("`paxoskv doctor`, `paxoskv top`, `paxoskv sysdump FILE`, `paxoskv doctor --endpoints HOST:PORT`")
    monkeypatch.setattr(
        problems, "problems_with_advice", lambda _: [problems.Problem(problems.WARNING, "trouble", remedy)]
    )
    assert [words[-1] for words in advised(call("doctor", "--dir", name))] == [name, name, name, "HOST:PORT"]


def test_doctor_names_the_default_directory_because_it_would_ask_the_endpoints_otherwise(
    call: Call, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    born(Path(".paxoskv"), {}, base_port=ports.base(2))
    monkeypatch.setattr(
        problems, "problems_with_advice", lambda _: [problems.Problem(problems.WARNING, "", advice("`paxoskv top`"))]
    )
    assert advised(call("doctor", "--dir", ".paxoskv").out.decode()) == [["top", "--dir", ".paxoskv"]]


@pytest.mark.parametrize("typed", ["doctor", "doctor -o json", "cluster status"])
def test_advice_for_a_local_cluster_changes_no_other_cluster(
    call: Call, name: str, ports: PortLease, monkeypatch: pytest.MonkeyPatch, typed: str
) -> None:
    layout = born(Path(name), {}, base_port=ports.base(2), tls=True)
    remedy = advice("`paxoskv delete --prefix FOLDER/`, or see `paxoskv docs repairs`")
    monkeypatch.setattr(
        problems, "problems_with_advice", lambda _: [problems.Problem(problems.WARNING, "trouble", remedy)]
    )
    monkeypatch.setattr(problems, "rollback", lambda _: advice("run `paxoskv upgrade finish`"))
    outcome = call(*typed.split(), "--dir", name)
    text = outcome.out.decode()
    if "json" in typed:
        text = " ".join([outcome.document["problems"][0]["remedy"], *outcome.document["notes"]])
    ca, cert, key = (os.path.abspath(file or "") for file in (layout.access.ca, layout.access.cert, layout.access.key))
    where = ["--endpoints", layout.endpoints[0], "--ca", ca, "--cert", cert, "--key", key]
    remedies = [["delete", "--prefix", "FOLDER/", *where], ["docs", "repairs"]] if "doctor" in typed else []
    assert advised(text) == [*remedies, ["upgrade", "finish", *where]]


def test_advice_to_reserve_ports_keeps_those_that_are_reserved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for constant, content in (("OUTGOING", "32768\t60999\n"), ("RESERVED", "8080,40001-40203\n")):
        (tmp_path / constant).write_text(content)
        monkeypatch.setattr(node_ports, constant, tmp_path / constant)
    line = str(node_ports.warning_of([50001, 50003])).partition("reserve these: ")[2]
    assert pasted(line) == [["sysctl", "net.ipv4.ip_local_reserved_ports=8080,40001-40203,50001-50003"]]


def test_the_default_directory_is_not_named(call: Call) -> None:
    assert advised(call("cluster", "status")) == [["cluster", "up"]]
    assert advised(call("cluster", "status", "--dir", "./.paxoskv/")) == [["cluster", "up"]]
    assert advised(call("certs", "show")) == [["certs", "init"]]
    call("certs", "init")
    assert advised(call("certs", "init")) == [["certs", "renew", "ca"]]


def test_a_directory_that_begins_with_a_dash_becomes_a_path(call: Call) -> None:
    assert advised(call("cluster", "status", "--dir=-x")) == [["cluster", "up", "--dir", "./-x"]]


async def test_advice_for_a_cluster_without_a_leader(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def nobody_answers(*_: object, **__: object) -> Survey:
        return Survey(())

    layout = await asyncio.to_thread(born, Path(name), {})
    monkeypatch.setattr(survey, "ask", nobody_answers)
    monkeypatch.setattr(processes, "_ELECTION_S", 0.0)
    for wait in (lambda: processes.wait_for_leader(layout, [], 0.0), lambda: processes.find_leader(layout)):
        with pytest.raises(Failure) as raised:
            await wait()
        assert advised(raised.value) == [["cluster", "status", "--dir", name]]


def test_advice_after_an_interrupted_addition(
    name: str, layout: Layout, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(members, "_ask", lambda *_: None)
    monkeypatch.setattr(members, "_next", lambda *_: 2)
    monkeypatch.setattr(processes, "start", interrupt)
    with pytest.raises(KeyboardInterrupt):
        members.add(layout, Access())
    assert advised(capsys.readouterr().err) == [["cluster", "remove", "2", "--dir", name]]


def test_a_remedy_names_the_directory_that_a_node_reports(name: str) -> None:
    row = {"node": 1, "role": "leader", "cluster_dir": f"/{name}"}
    remedy = suggested_commands.how_to(Survey((row,)), "restart", row)
    assert advised(remedy) == [["cluster", verb, "1", "--dir", f"/{name}"] for verb in ("kill", "start")]


def test_advice_names_the_address_of_a_member(name: str) -> None:
    assert pasted(suggested_commands.probe(f"{name}:1")) == [["nc", "-vz", name, "1"]]
    one = SimpleNamespace(address=f"{name}:1", part="voter", behind=0)
    start = member._how_to_start(SimpleNamespace(members=[one]), one)
    assert pasted(start) == [["paxoskv", "node", "--join", one.address, "--listen-peer", one.address, "--dir", "DIR"]]


def test_advice_to_repeat_a_verification(name: str) -> None:
    options = SimpleNamespace(
        nodes=3, seconds=1.0, clients=4, etcd_clients=0, seed=0, has_recipes=True, certificates=None
    )
    fixed = ["paxoskv", "verify", "--nodes", "3", "--seconds", "1", "--clients", "4", "--etcd-clients", "0", "--faults"]
    expected = [*fixed, "kill, pause", "--seed", "0", "--recipes", "--other-build", name]
    assert pasted(verify._command_line(options, "kill, pause", name)) == [expected]


def test_the_first_steps_name_the_program_and_the_certificates(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    layout = born(Path(name), {}, tls=True)
    monkeypatch.setattr(sys, "argv", [f"{name}/paxoskv"])
    _, put, get = foreground._first_steps(layout).split("\n")
    for line in (put, get):
        [words] = pasted(f"paxoskv {line}")
        assert (words[1], words[-1]) == (os.path.abspath(sys.argv[0]), os.path.abspath(layout.access.key or ""))


def test_advice_after_a_restore(call: Call, name: str, tmp_path: Path) -> None:
    backup = write(tmp_path / "backup", sent(machine_of(1)))
    outcome = call("restore", str(backup.path), "--nodes", "1", "--dir", name)
    assert advised(outcome) == [["cluster", "up", "--dir", name]]


def test_advice_to_shorten_a_certificate(call: Call, name: str) -> None:
    call("certs", "init", "--dir", name)
    call("certs", "client", "ana", "--days", "7", "--dir", name)
    Path(name, "client-ana.pem").rename(Path(name, f"-{name}.pem"))
    outcome = call("certs", "renew", "--dir", name)
    assert advised(outcome.err) == [["certs", "renew", "--days", "7", "--dir", name, "--", f"-{name}"]]


def test_advice_to_renew_an_expired_authority_works(call: Call, name: str) -> None:
    certs.load_authority().Authority.found(Path(name), "test", days=0)
    [words] = advised(call("certs", "client", "ana", "--dir", name))
    assert (call(*words).code, call("certs", "client", "ana", "--dir", name).code) == (0, 0)


def test_advice_to_install_a_package(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", f"/{name}/python")
    monkeypatch.delattr("paxoskv.cli.security.certificate_authority", raising=False)
    monkeypatch.delitem(sys.modules, "paxoskv.cli.security.certificate_authority", raising=False)
    monkeypatch.setitem(sys.modules, "cryptography", None)
    with pytest.raises(Failure) as raised:
        certs.load_authority()
    line = str(raised.value).partition("package: ")[2].partition(". With")[0]
    assert pasted(f"paxoskv {line}") == [["paxoskv", sys.executable, "-m", "pip", "install", "cryptography"]]


@pytest.mark.parametrize("dash", ["", "-"])
def test_advice_to_drop_a_password_works(call: Call, endpoints: str, name: str, dash: str) -> None:
    user, where = dash + name, ("--endpoints", endpoints)
    call(*where, "user", "add", "--", user)
    changed, refused = (call(*where, "user", "password", "--keep-old", "--", user) for _ in range(2))
    [words] = advised(changed)
    assert (changed.code, refused.code, advised(refused), user in words) == (0, 77, [words], True)
    assert call(*where, *words).out.startswith(b"only the newest password of ")


@pytest.mark.parametrize("dash", ["", "-"])
def test_advice_to_list_a_folder_works(call: Call, endpoints: str, name: str, dash: str) -> None:
    folder, where = dash + name, ("--endpoints", endpoints)
    call(*where, "put", "--", f"{folder}/key", "value")
    [words] = advised(call(*where, "ls", "--", folder).err)
    assert call(*where, *words).out.decode() == f"{folder}/key\n"


def test_advice_to_replay_a_simulation(name: str) -> None:
    figures = dict.fromkeys(("seed", "operations", "messages", "simulated_s", "wall_s", "trace_hash"), 1)
    text = simulate._one_text({**figures, "passed": True, "faults": {}, "saved": name})
    assert advised(text) == [["simulate", "--replay", name, "--trace"]]


def test_a_narrow_terminal_does_not_break_a_command() -> None:
    assert (
        status._wrapped("then run `paxoskv upgrade finish` once", 20) == "then run\n  `paxoskv upgrade finish`\n  once"
    )


def test_confirmations_of_users_and_roles_escape_names_but_their_documents_do_not(call: Call, endpoints: str) -> None:
    for verb, *rest in (
        ("user add",),
        ("role allow", "key"),
        ("user grant", STEERING),
        ("role delete",),
        ("user delete",),
    ):
        outcome = call("--endpoints", endpoints, *verb.split(), STEERING, *rest)
        line = outcome.out.decode().removesuffix("\n")
        assert (outcome.code, ESCAPED in line, line.isprintable()) == (0, True, True), outcome
    assert STEERING in call("--endpoints", endpoints, "user", "add", STEERING, "-o", "json").document["done"]


def test_confirmations_escape_the_names_of_files(call: Call, endpoints: str, tmp_path: Path) -> None:
    write(tmp_path / f"{STEERING}.db", sent(machine_of(1)))
    call("certs", "init")
    call("certs", "client", "ana")
    for words in (
        ("inspect", f"{STEERING}.db"),
        ("export", "--file", f"{STEERING}.jsonl", "--endpoints", endpoints),
        ("backup", f"{STEERING}.new", "--endpoints", endpoints),
        ("restore", f"{STEERING}.db", "--nodes", "1", "--dir", STEERING),
        ("inspect", f"{STEERING}/node1"),
        ("certs", "revoke", "certs/client-ana.pem", "--dir", STEERING),
        ("cluster", "down", "--wipe", "--dir", STEERING),
    ):
        assert ESCAPED in call(*words).out.decode(), words

"""The arguments of `serve`, and the addresses that follow from them."""

from __future__ import annotations

import json
import logging
import socket
from pathlib import Path
from types import SimpleNamespace

import pytest

import paxoskv
from paxoskv.embedded import addresses
from paxoskv.embedded.control import SOCKET_NAME, Options, from_json, socket_path, to_json, to_options
from paxoskv.embedded.node_supervisor import _to_record
from paxoskv.node.runtime.exits import NOT_YET
from tests.embedded.conftest import SECRET

A, B = "127.0.0.1:7401", "127.0.0.1:7402"
TLS = {"tls_ca": "ca.pem", "tls_cert": "node.pem", "tls_key": "node.key"}


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({"window": 0}, "window must be a whole number from 1 to 64, not 0"),
        ({"window": "3"}, "window must be a whole number"),
        ({"heartbeat_s": 1}, "election_timeout_s 0.4 is less than 4 times heartbeat_s 1"),
        ({"log_levl": "debug"}, "unknown setting 'log_levl': did you mean log_level?"),
        ({"bootstrap": True}, "serve does not take the setting bootstrap"),
        ({"members": [A, B]}, "me is not set"),
        ({"me": A, "members": [B]}, "not in members"),
        ({"me": A, "members": []}, "not in members"),
        ({"me": A, "members": [A, B, B]}, "listed twice"),
        ({"me": "app-1"}, "write HOST:PORT"),
        ({"me": "0.0.0.0:7401"}, "cannot be dialled"),
        ({"me": "app-1:7401"}, "app-1:7401 is reachable from other machines, and there is no TLS"),
        ({"listen_client": "0.0.0.0:7301"}, "there is no TLS"),
        ({"tls_cert": "node.pem"}, "tls_key is not set"),
        (TLS, "no TLS: .*ca.pem"),
        ({**TLS, "tls_client_ca": "clients.pem"}, "pass ssl="),
    ],
)
def test_a_wrong_setting_raises_before_anything_starts(tmp_path: Path, arguments: dict, words: str) -> None:
    for serve in (paxoskv.serve, paxoskv.sync.serve):
        with pytest.raises(paxoskv.ConfigError, match=words):
            serve(tmp_path / "data", **arguments)
    assert not (tmp_path / "data").exists()


def test_the_order_and_the_form_of_members_do_not_matter() -> None:
    assert to_options("d", B, [A, B], {}) == to_options("d", B, f"{B}, {A}", {})
    assert to_options("d", B, [B, A], {}).as_founder(B) == {"node": 2, "cluster": {1: A, 2: B}}


def test_relative_paths_are_resolved_at_the_call() -> None:
    options = to_options("d", A, [A, B], {**TLS, "tls_ca": Path("ca.pem"), "routes": {2: "localhost:9"}})
    assert (options.path, options.values["tls_ca"]) == (Path.cwd() / "d", Path.cwd() / "ca.pem")
    assert options.values["routes"] == {2: "localhost:9"}


@pytest.fixture
def claims(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(addresses, "_claims", made := [])
    yield
    for claim in made:
        claim.close()


@pytest.mark.parametrize(
    ("me", "given", "chosen"),
    [
        (None, {}, (A, "127.0.0.1:7301", "127.0.0.1:7301", "127.0.0.1:7501")),
        ("[::1]:7402", {}, ("[::1]:7402", "[::1]:7302", "[::1]:7302", "[::1]:7502")),
        ("app-1:7401", {}, ("app-1:7401", "app-1:7301", "app-1:7301", "127.0.0.1:7501")),
        (
            "app-1:7401",
            {"listen_peer": "0.0.0.0:7401"},
            ("0.0.0.0:7401", "0.0.0.0:7301", "app-1:7301", "127.0.0.1:7501"),
        ),
        (None, {"listen_peer": "[::]:7405"}, ("[::]:7405", "[::]:7305", "127.0.0.1:7305", "127.0.0.1:7505")),
        ("app-1:7401", {"listen_client": "0.0.0.0:9"}, ("app-1:7401", "0.0.0.0:9", "app-1:9", "127.0.0.1:7501")),
        (A, {"advertise_client": "public:9"}, (A, "127.0.0.1:7301", "public:9", "127.0.0.1:7501")),
        (A, {"listen_client": "localhost:9", "listen_http": "none"}, (A, "localhost:9", None, "none")),
    ],
)
def test_ports_follow_from_the_peer_port(monkeypatch: pytest.MonkeyPatch, me, given: dict, chosen: tuple) -> None:
    monkeypatch.setattr(addresses, "_is_taken", lambda host, port, kind: False)
    monkeypatch.setattr(addresses, "_why_not_local", lambda host: None)
    monkeypatch.setattr(addresses, "_check_reachable", lambda listen_peer, options: None)
    _, found = addresses.choose(to_options("d", me, None, {**given, "insecure": True}), former="")
    assert tuple(map(found.get, ("listen_peer", "listen_client", "advertise_client", "listen_http"))) == chosen


@pytest.mark.parametrize(
    ("me", "other", "given"),
    [(A, "127.0.0.1:7301", {}), (A, B, {"listen_http": "127.0.0.1:7301"}), ("127.0.0.1:1100", B, {})],
    ids=["of a member", "of a setting", "privileged"],
)
def test_a_usual_port_that_is_meant_for_something_else_is_avoided(monkeypatch, me: str, other: str, given) -> None:
    monkeypatch.setattr(addresses, "_is_taken", lambda host, port, kind: False)
    monkeypatch.setattr(addresses.random, "choice", lambda _: 12_345)
    _, found = addresses.choose(to_options("d", me, [me, other], given), former="")
    assert found["listen_client"] == found["advertise_client"] == "127.0.0.1:12345"


def test_a_node_waits_until_its_predecessor_has_left_the_peer_port(monkeypatch: pytest.MonkeyPatch) -> None:
    taken = [7401] * 3
    monkeypatch.setattr(addresses, "_is_taken", lambda host, port, kind: port in taken and taken.pop())
    monkeypatch.setattr(addresses, "_POLL_S", 0)
    assert (addresses.choose(to_options("d", A, None, {}), former="")[1]["listen_peer"], taken) == (A, [])


def test_a_certificate_names_every_host_that_clients_may_dial() -> None:
    given = {"listen_peer": "0.0.0.0:7401", "advertise_client": "public:9", "listen_http": "none", "insecure": True}
    hosts = addresses.hosts(to_options("d", "app-1:7401", None, given))
    assert sorted(hosts) == ["127.0.0.1", "::1", "app-1", "localhost", "public"]


@pytest.mark.parametrize("switch", ["require_node", "finish_upgrade"])
def test_a_switch_is_never_read_from_text(switch: str) -> None:
    with pytest.raises(TypeError, match=f"{switch} must be True or False"):
        paxoskv.serve("d", **{switch: "false"})


@pytest.mark.usefixtures("claims")
def test_a_port_that_is_taken_or_claimed_is_replaced(ports, monkeypatch: pytest.MonkeyPatch) -> None:
    base, spare = ports.base(1), ports.take(8)
    monkeypatch.setattr(addresses.random, "choice", lambda _: spare.pop())
    former, options = f"127.0.0.1:{base + 101}", to_options("d", None, None, {"listen_http": "none"})
    with socket.create_server(("127.0.0.1", base + 1)):
        me, first = addresses.choose(options, former)
    assert me == former
    assert first["listen_client"] != f"127.0.0.1:{base + 1}"
    assert addresses.choose(options, former)[0] != former


@pytest.mark.parametrize(
    ("line", "name", "level", "text"),
    [
        (
            {"logger": "paxoskv.node.x", "message": "50% done", "peer": 2},
            "paxoskv.node.x",
            "WARNING",
            "50% done peer=2",
        ),
        ({"logger": "asyncio", "message": "slow"}, "paxoskv.node.asyncio", "WARNING", "slow"),
        ("Fatal Python error", "paxoskv.node", "ERROR", '"Fatal Python error"'),
        ([1], "paxoskv.node", "ERROR", "[1]"),
    ],
)
def test_a_line_of_the_node_becomes_a_record(line, name: str, level: str, text: str) -> None:
    content = {"time": "now", "level": "warning", **line} if isinstance(line, dict) else line
    record = _to_record(json.dumps(content), as_json=False)
    assert (record.name, logging.getLevelName(record.levelno), record.getMessage()) == (name, level, text)


@pytest.mark.parametrize("setting", ["dir", "node", "cluster", "join", "rejoin"])
def test_the_settings_of_identity_belong_to_serve(setting: str) -> None:
    with pytest.raises(paxoskv.ConfigError, match=f"serve does not take the setting {setting}:"):
        paxoskv.serve("d", **{setting: 1})


def test_members_are_numbered_by_host_and_port_and_are_bounded() -> None:
    many = [f"127.0.0.1:{port}" for port in range(9900, 10_156)]
    assert to_options("d", many[0], [many[-1], many[0]], {}).members == (many[0], many[-1])
    with pytest.raises(paxoskv.ConfigError, match="256 addresses: at most 255"):
        to_options("d", many[0], many, {})
    with pytest.raises(TypeError, match="members must hold text"):
        to_options("d", A, [A, ("127.0.0.1", 7402)], {})


def test_a_secret_is_not_shown_and_replaces_the_authority_of_clients_too() -> None:
    assert repr(to_options("/d", None, None, {"cluster_token": "unlisted"}, SECRET)) == "<Options of /d>"
    with pytest.raises(paxoskv.ConfigError, match="secret and tls_client_ca are both set"):
        to_options("d", None, None, {"tls_client_ca": "clients.pem"}, SECRET)


def test_options_reach_the_node_with_a_path_that_is_no_text() -> None:
    options = to_options("d\udc80\n", A, [A, B], {"window": 3}, SECRET)
    assert from_json(to_json(options).encode("ascii"), Options) == options


@pytest.mark.parametrize("name", ["d", "d" * 120, "é" * 60])
def test_the_socket_of_a_directory_can_be_bound_however_long_its_path(tmp_path: Path, name: str) -> None:
    (directory := tmp_path / name).mkdir()
    with socket_path(directory) as path, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
    assert (directory / SOCKET_NAME).is_socket()
    assert path == str(directory / SOCKET_NAME) or not Path(path).parent.exists()


def test_the_socket_can_be_bound_if_the_folder_for_temporary_files_has_a_long_path_too(tmp_path, monkeypatch):
    (directory := tmp_path / ("d" * 120)).mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(directory))
    with socket_path(directory) as path, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
    assert (directory / SOCKET_NAME).is_socket()


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """A machine whose clock only a sleep advances. Every name is a loopback address, except `foreign` and `far`."""

    def sleep(seconds: float) -> None:
        machine.now_s += seconds

    machine = SimpleNamespace(now_s=0.0, taken=set())
    monkeypatch.setattr(addresses, "time", SimpleNamespace(monotonic=lambda: machine.now_s, sleep=sleep))
    monkeypatch.setattr(addresses, "_is_taken", lambda host, port, kind: port in machine.taken)
    monkeypatch.setattr(addresses, "_why_not_local", {"foreign": "it is elsewhere"}.get)
    found = {"far": "192.0.2.2"}
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda host, *_, **__: [(0, 0, 0, "", (found.get(host, "127.0.1.1"), 0))]
    )
    return machine


@pytest.mark.parametrize("setting", ["listen_peer", "listen_client"])
def test_the_wait_for_a_host_is_bounded_and_names_its_setting(machine, caplog, setting: str) -> None:
    with pytest.raises(paxoskv.NodeFailure, match=f"it is elsewhere. Correct {setting}$") as failure:
        addresses.choose(to_options("d", A, None, {setting: "foreign:9", "insecure": True}), former="")
    assert (failure.value.code, len(caplog.messages)) == (NOT_YET, 1)
    assert machine.now_s == pytest.approx(addresses.HOST_S, abs=1)


def test_the_wait_for_a_predecessor_is_bounded_and_a_replaced_port_is_logged(machine, caplog) -> None:
    machine.taken = {7401, 7501}
    _, chosen = addresses.choose(to_options("d", A, None, {}), former="")
    assert (chosen["listen_peer"], machine.now_s) == (A, pytest.approx(5, abs=0.1))
    waiting, replaced = caplog.records
    assert "UDP port 7401 on 127.0.0.1" in waiting.message
    assert (replaced.usual, replaced.address) == (7501, chosen["listen_http"])


@pytest.mark.parametrize(
    ("members", "given", "warnings"),
    [
        (["a:7401", "far:7401"], {}, 1),
        (["a:7401", "a:7402", "b:7403"], {}, 0),
        (["a:7401"], {}, 0),
        ([A, B], {}, 0),
        (["a:1", "far:1"], {"listen_peer": "a:1"}, 1),
        (["a:1", "far:1"], {"listen_peer": "0.0.0.0:1"}, 0),
    ],
)
def test_a_name_of_loopback_gets_a_warning_only_if_others_need_it(machine, caplog, members, given, warnings) -> None:
    addresses.choose(to_options("d", members[0], members, {"insecure": True, **given}), former="")
    assert caplog.text.count("Correct /etc/hosts") == warnings


def test_a_node_at_a_wildcard_without_a_name_is_a_member_at_loopback(machine) -> None:
    assert addresses.choose(to_options("d", None, None, {"listen_peer": "0.0.0.0:7401", "insecure": True}), "")[0] == A

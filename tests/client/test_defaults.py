"""`connect()` without endpoints is configured like the command line."""

import os
from pathlib import Path

import pytest

from paxoskv import BadRequest, LoginFailed, aio, sync
from paxoskv.cli.local import directory_layout
from paxoskv.client_config.access_fallbacks import remember

pytestmark = pytest.mark.core


@pytest.fixture(autouse=True)
def empty_environment(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for name in ("ENDPOINTS", "CA", "CERT", "KEY", "USER", "PASSWORD"):
        monkeypatch.setenv(f"PAXOSKV_{name}", "")


def login_of(kv):
    login = kv._state.security.login
    return login and (login.user, *(secret.text for secret in login.secrets()))


async def test_the_endpoints_come_from_the_environment(node, each_client, monkeypatch):
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", node.endpoint)
    async with aio.connect() as kv:
        assert (await kv.put("k", "v")).revision == 1


def test_otherwise_it_is_the_local_cluster_with_its_certificates():
    assert "127.0.0.1:7301, 127.0.0.1:7302, 127.0.0.1:7303>" in repr(sync.connect())
    os.mkdir(".paxoskv")
    directory_layout.found(directory_layout.plan(Path(".paxoskv"), 2, 20000, tls=True))
    kv = aio.connect()
    assert "127.0.0.1:20001, 127.0.0.1:20002>" in repr(kv)
    assert kv._state.security.context is not None
    Path(".paxoskv/cluster.json").write_text("{")
    with pytest.raises(BadRequest, match=r"is damaged.*Pass endpoints to ignore"):
        aio.connect()


def test_the_login_comes_from_arguments_or_the_environment_or_a_saved_token(monkeypatch):
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", "a:1")
    assert login_of(aio.connect()) is None
    remember("a:1", "ana", "token")
    assert login_of(aio.connect()) == ("ana", "token")
    monkeypatch.setenv("PAXOSKV_USER", "bob")
    with pytest.raises(LoginFailed, match="PAXOSKV_PASSWORD"):
        aio.connect()
    monkeypatch.setenv("PAXOSKV_PASSWORD", "secret")
    assert login_of(aio.connect()) == ("bob", "secret")
    assert login_of(aio.connect(user="eve", password="other")) == ("eve", "other")
    assert login_of(aio.connect("a:1")) is None


def test_certificates_in_the_environment_are_checked_and_ignored_with_endpoints(monkeypatch):
    monkeypatch.setenv("PAXOSKV_CERT", "client.pem")
    with pytest.raises(BadRequest, match="PAXOSKV_CA"):
        aio.connect()
    monkeypatch.setenv("PAXOSKV_KEY", "client.key")
    monkeypatch.setenv("PAXOSKV_CA", "missing.pem")
    with pytest.raises(BadRequest, match=r"\.pem"):
        aio.connect()
    assert aio.connect("a:1")._state.security.context is None

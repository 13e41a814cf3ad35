"""With `etcd_token_s`, a token of etcd's API ends on every port, and buys nothing that lasts longer."""

import time
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

import paxoskv
from paxoskv.cli.security.users import _token
from paxoskv.etcd import methods
from paxoskv.node.access.logins import TOKEN_S, Logins
from paxoskv.web import logins as cookies
from tests.etcd.conftest import Etcd, dial, enable, error_of
from tests.web.nodes import config_in, running

pytestmark = pytest.mark.usefixtures("cheap_passwords")

LIFETIME_S = 300
EXPIRED = "UNAUTHENTICATED invalid auth token"


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=int(time.time()))
    monkeypatch.setattr("paxoskv.node.api.Logins", partial(Logins, now_s=lambda: clock.now_s))
    monkeypatch.setattr("paxoskv.web.cluster_overview.Logins", partial(cookies.Logins, now_s=lambda: clock.now_s))
    return clock


@pytest.fixture
def config(tmp_path, ports, request):
    return replace(config_in(tmp_path, ports), etcd_token_s=getattr(request, "param", LIFETIME_S))


@pytest.fixture
async def token(etcd):
    await enable(etcd)
    return await authenticate(etcd, "secret")


async def authenticate(etcd, secret):
    return (await etcd(methods.AUTHENTICATE, "ana", secret)).token


def put(etcd, token):
    etcd.channel.metadata[b"token"] = token.encode()
    return etcd.put(b"a/k")


async def log_in_at_client_port(config, secret):
    async with paxoskv.connect(config.listen_client, user="ana", password=secret, timeout_s=30) as kv:
        return await _token(kv)


async def log_in_on_page(http, config, secret):
    origin = {"Origin": f"http://{config.http_address}"}
    async with http.post("/page/login", json={"user": "ana", "password": secret}, headers=origin) as answer:
        return answer.ok


@pytest.mark.parametrize("config", [LIFETIME_S, 2 * TOKEN_S], indirect=True)
async def test_an_expired_token_is_refused_on_every_port_and_as_a_password(etcd, http, config, clock, token):
    clock.now_s += config.etcd_token_s - 1
    assert await put(etcd, token)
    assert await log_in_on_page(http, config, token) == (config.etcd_token_s < TOKEN_S)
    clock.now_s += 1
    assert await error_of(put(etcd, token)) == EXPIRED
    async with http.post("/v3/kv/range", json={"key": "YS9r"}, headers={"Authorization": token}) as answer:
        assert answer.status == 401
    assert "authentication failed" in await error_of(authenticate(etcd, token))
    assert not await log_in_on_page(http, config, token)
    with pytest.raises(paxoskv.LoginFailed):
        await log_in_at_client_port(config, token)
    assert await put(etcd, await authenticate(etcd, "secret"))


async def test_what_a_token_buys_ends_with_it(etcd, http, config, clock, token):
    clock.now_s += LIFETIME_S - 1
    bought = [await authenticate(etcd, token), await log_in_at_client_port(config, token)]
    assert all([await put(etcd, one) for one in bought])
    assert await log_in_on_page(http, config, token)
    clock.now_s += 1
    assert [await error_of(put(etcd, one)) for one in bought] == [EXPIRED] * 2
    async with http.get("/page/who") as answer:
        assert (await answer.json())["user"] is None


async def test_a_token_of_the_client_port_keeps_its_hours_but_buys_only_the_lifetime(etcd, config, clock, token):
    own = await log_in_at_client_port(config, "secret")
    bought = await authenticate(etcd, own)
    assert await put(etcd, bought)
    clock.now_s += LIFETIME_S
    assert await error_of(put(etcd, bought)) == EXPIRED
    assert await log_in_at_client_port(config, own) != own


async def test_the_setting_also_ends_the_tokens_from_before_it(config, clock):
    async with running(replace(config, etcd_token_s=None)), await dial(config.http_address) as channel:
        await enable(Etcd(channel))
        token = await authenticate(Etcd(channel), "secret")
    async with running(replace(config, bootstrap=False)), await dial(config.http_address) as channel:
        assert await put(Etcd(channel), token)
        clock.now_s += LIFETIME_S
        assert await error_of(put(Etcd(channel), token)) == EXPIRED

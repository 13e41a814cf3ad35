"""Users, roles and certificates on the etcd port (P56)."""

import asyncio
from dataclasses import replace

import pytest

import paxoskv
from paxoskv.etcd import client, messages as m, methods
from paxoskv.etcd.api import ROUTES
from paxoskv.etcd.call_context import Context
from paxoskv.node.reads.executor import Reading
from tests.certificates import Certificates
from tests.etcd.conftest import Etcd, dial, enable, error_of
from tests.web.nodes import running

pytestmark = pytest.mark.usefixtures("cheap_passwords")

DENIED = "PERMISSION_DENIED permission denied"
RESUME = "UNAVAILABLE paxoskv: users or permissions have changed: log in again, and resume"


@pytest.fixture
async def ana(etcd, config):
    """A connection of ana. `etcd` becomes one of root."""
    await enable(etcd)
    await client.log_in(etcd.channel, "root", "secret")
    async with await dial(config.http_address) as channel:
        await client.log_in(channel, "ana", "secret")
        yield Etcd(channel)


async def test_without_a_login_only_what_describes_the_cluster_is_served(etcd):
    assert await error_of(etcd(methods.AUTH_ENABLE)) == "FAILED_PRECONDITION root user does not exist"
    assert await error_of(etcd(methods.AUTHENTICATE, "a", "b")) == "FAILED_PRECONDITION authentication is not enabled"
    await enable(etcd)
    served = {methods.MEMBER_LIST, methods.STATUS, methods.ALARM, methods.HEALTH_CHECK, methods.AUTH_STATUS}
    others = {methods.WATCH, methods.HEALTH_WATCH, methods.AUTHENTICATE, *methods.NOT_OFFERED}
    for token, error in (b"", "INVALID_ARGUMENT user name is empty"), (b"\xff", "UNAUTHENTICATED invalid auth token"):
        etcd.channel.metadata[b"token"] = token
        for method in {route.method for route in ROUTES.values()} - others:
            assert await etcd(method) if method in served else await error_of(etcd(method)) == error
        with etcd.watch(b"a/k") as stream:
            assert (await stream.receive()).cancel_reason.endswith(error.partition(" ")[2])
    assert "authentication failed" in await error_of(etcd(methods.AUTHENTICATE, "ana", "wrong"))


@pytest.mark.parametrize("change", [(methods.USER_PASSWORD, "ana", "another"), (methods.USER_DELETE, "ana")])
async def test_a_token_ends_with_its_password_and_not_with_time(etcd, ana, monkeypatch, change):
    monkeypatch.setattr("paxoskv.node.access.logins.TOKEN_S", -1)
    await client.log_in(ana.channel, "ana", "secret")
    assert (await ana(methods.KEEP_ALIVE, await ana.grant())).TTL == 600
    await etcd(*change)
    if change[0] is methods.USER_DELETE:
        await etcd(methods.USER_ADD, "ana", "secret")
    assert await error_of(ana.grant()) == "UNAUTHENTICATED invalid auth token"


async def test_only_etcds_api_accepts_its_token_for_longer_than_others(ana, http, config, monkeypatch):
    exchanged = await ana(methods.AUTHENTICATE, "ana", ana.channel.metadata[b"token"].decode())
    monkeypatch.setattr("paxoskv.node.access.logins.TOKEN_S", -1)
    old = (await ana(methods.AUTHENTICATE, "ana", "secret")).token
    with pytest.raises(paxoskv.LoginFailed):
        async with paxoskv.connect(config.listen_client, user="ana", password=old, timeout_s=30) as kv:
            await kv.get("a/k")
    login = {"user": "ana", "password": old}
    async with http.post("/page/login", json=login, headers={"Origin": f"http://{config.http_address}"}) as answer:
        assert "the token has expired" in await answer.text()
    assert "authentication failed" in await error_of(ana(methods.AUTHENTICATE, "ana", old))
    ana.channel.metadata[b"token"] = (await ana(methods.AUTHENTICATE, "ana", exchanged.token)).token.encode()
    assert await error_of(ana.grant()) == "UNAUTHENTICATED invalid auth token", "a token buys no lasting one"


async def test_a_user_has_only_the_keys_of_her_roles_on_both_ports(etcd, ana, config):
    await ana.put(b"a/k")
    assert await ana.keys(b"a/", b"a0") == [b"a/k"]
    await etcd(methods.COMPACT, (await etcd(methods.PUT, b"b")).header.revision)
    for method, *request in (methods.PUT, b"b"), (methods.RANGE, b"a/", b"b", 0, 1), (methods.USER_GET, "root"):
        assert await error_of(ana(method, *request)) == DENIED
    async with paxoskv.connect(config.listen_client, user="ana", password="secret", timeout_s=30) as kv:
        assert await kv.get("a/k")
        with pytest.raises(paxoskv.PermissionDenied):
            await kv.get("b")


async def test_a_lease_belongs_to_those_who_may_write_its_keys(etcd, ana, caplog):
    lease = await etcd.grant()
    await ana.put(b"a/k", lease=lease)
    assert (await ana(methods.KEEP_ALIVE, lease)).TTL == 600
    assert (await ana(methods.LEASES)).leases == [m.LeaseId(lease)]
    await etcd.put(b"b", lease=lease)
    assert await error_of(ana(methods.LEASES)) == DENIED
    assert (await ana(methods.TIME_TO_LIVE, lease)).grantedTTL == 600
    for method, *more in (methods.KEEP_ALIVE,), (methods.REVOKE,), (methods.TIME_TO_LIVE, True):
        caplog.clear()
        assert await error_of(ana(method, lease, *more)) == DENIED
        assert [(one.user, one.outcome) for one in caplog.records if one.message == "audit"] == [("ana", "denied")]
    await etcd(methods.REVOKE, lease)
    assert await error_of(ana.put(b"a/k", lease=lease)) == "NOT_FOUND requested lease not found"


async def test_a_lease_that_has_ended_matters_only_to_a_put_that_runs(ana):
    def put(key, lease=0):
        return m.RequestOp(request_put=m.PutRequest(key, b"v", lease))

    def nested(*branches):
        return m.RequestOp(request_txn=m.TxnRequest([], *branches))

    assert (await ana(methods.TXN, [], [put(b"a/1")], [put(b"a/1", 77)])).succeeded
    assert len((await ana(methods.TXN, [], [put(b"a/2"), nested([put(b"a/3")], [put(b"a/4", -7)])])).responses) == 2
    for then in [put(b"a/1", 77)], [put(b"a/5"), nested([put(b"a/6", 77)])]:
        assert await error_of(ana(methods.TXN, [], then)) == "NOT_FOUND requested lease not found"
    assert await error_of(ana(methods.TXN, [], [put(b"a/5")], [put(b"a/1", 77), put(b"b")])) == DENIED
    assert await ana.keys(b"a/", b"a0") == [b"a/1", b"a/2", b"a/3"]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ((methods.USER_PASSWORD, "ana", "another"), "Unauthenticated desc = etcdserver: invalid auth token"),
        ((methods.ROLE_REVOKE, "admin", b"a/", b"a0"), "PermissionDenied desc = etcdserver: permission denied"),
    ],
)
async def test_a_watch_ends_with_its_login_or_its_permission(etcd, ana, change, reason):
    with ana.watch(b"a/k") as stream:
        assert not (await stream.receive()).canceled
        await etcd(*change)
        await etcd.put(b"a/k")
        assert await error_of(stream.receive()) == RESUME
    with ana.watch(b"a/k") as stream:
        assert (await stream.receive()).cancel_reason == f"rpc error: code = {reason}"


async def test_a_watch_request_on_a_stream_whose_login_has_ended_is_audited(etcd, ana, caplog):
    with ana.watch(b"a/k", b"a/k") as stream:  # the range is empty, so the stream has no watch that could end
        await stream.receive()
        await etcd(methods.USER_PASSWORD, "ana", "another")
        caplog.clear()
        stream.send(m.WatchRequest(m.WatchCreateRequest(b"a/k")))
        assert await error_of(stream.receive()) == RESUME
    assert [(one.action, one.outcome) for one in caplog.records if one.message == "audit"] == [("watch", "denied")]


async def test_a_denied_request_for_a_lock_leaves_no_lease(etcd, ana, caplog):
    await etcd(methods.ROLE_GRANT, "admin", m.Permission(m.PermissionType.READ, b"r/", b"r0"))
    await etcd(methods.ROLE_GRANT, "admin", m.Permission(m.PermissionType.WRITE, b"w/", b"w0"))
    for method in methods.LOCK, methods.CAMPAIGN:
        for name in b"b/n", b"r/n", b"w/n":
            caplog.clear()
            assert await error_of(ana(method, name)) == DENIED
            assert [(one.user, one.outcome) for one in caplog.records if one.message == "audit"] == [("ana", "denied")]
    assert not (await etcd(methods.LEASES)).leases
    assert (await ana(methods.LOCK, b"a/n")).key


async def test_open_streams_are_told_to_resume_when_authentication_is_enabled(etcd):
    lease = await etcd.grant()
    await etcd(methods.CAMPAIGN, b"a/e", lease)
    with (
        etcd.watch(b"a/k") as watching,
        etcd.watch(b"a/k", b"a/k") as unused,
        client.stream(etcd.channel, methods.KEEP_ALIVE) as renewing,
        client.stream(etcd.channel, methods.OBSERVE) as observing,
    ):
        renewing.send(m.LeaseId(lease))
        observing.send(m.LeaderRequest(b"a/e"))
        streams = watching, unused, renewing, observing
        for stream in streams:
            await stream.receive()
        await enable(etcd)
        renewing.send(m.LeaseId(lease))
        unused.send(m.WatchRequest(m.WatchCreateRequest(b"a/k")))
        assert [await error_of(stream.receive()) for stream in streams] == [RESUME] * 4


async def test_an_old_go_client_logs_in_before_authentication_is_enabled_and_keeps_its_watch(etcd):
    await enable(etcd)
    await client.log_in(etcd.channel, "root", "secret")
    await etcd(methods.AUTH_DISABLE)
    for version, password in (b"3.5", "secret"), (b"3.4", "wrong"):
        etcd.channel.metadata |= {b"user-agent": b"grpc-go/1.33.3", b"client-api-version": version}
        assert (await error_of(client.log_in(etcd.channel, "ana", password))).endswith("authentication is not enabled")
    await client.log_in(etcd.channel, "ana", "secret")
    with etcd.watch(b"a/k") as stream:
        await stream.receive()
        await etcd(methods.AUTH_ENABLE)
        await etcd.put(b"a/k")
        assert (await stream.receive()).events


async def test_a_lock_request_keeps_its_place_when_it_is_repeated_with_a_login(etcd):
    held, lease = await etcd(methods.LOCK, b"a/job"), await etcd.grant(lease=1)
    with etcd.watch(b"a/job/1") as stream:
        await stream.receive()
        waiting = asyncio.create_task(error_of(etcd(methods.LOCK, b"a/job", lease)))
        place = (await stream.receive()).header.revision
    await enable(etcd)
    assert await waiting == "INVALID_ARGUMENT user name is empty", "clients log in and repeat a call after this"
    await client.log_in(etcd.channel, "ana", "secret")
    await etcd(methods.UNLOCK, held.key)
    key = (await etcd(methods.LOCK, b"a/job", lease)).key
    assert (await etcd(methods.RANGE, key)).kvs[0].create_revision == place


async def test_a_permission_from_the_first_key_is_shown_as_it_was_granted(etcd):
    everything = m.Permission(m.PermissionType.READ, b"\0", b"\0")
    await etcd(methods.ROLE_ADD, "reader")
    await etcd(methods.ROLE_GRANT, "reader", everything)
    assert (await etcd(methods.ROLE_GET, "reader")).perm == [everything]


async def test_users_and_roles_are_listed_and_protected(etcd, ana):
    assert (await etcd(methods.USER_LIST)).users == ["ana", "root"]
    assert (await etcd(methods.ROLE_LIST)).roles == ["admin", "root"]
    assert (await ana(methods.USER_GET, "ana")).roles == ["admin"]
    assert (await ana(methods.ROLE_GET, "admin")).perm == [m.Permission(m.PermissionType.READWRITE, b"a/", b"a0")]
    for text, *call in (
        ("user name already exists", methods.USER_ADD, "ana", "another"),
        ("role name already exists", methods.ROLE_ADD, "admin"),
        ("role name not found", methods.USER_GRANT, "ana", "none"),
        ("role is not granted to the user", methods.USER_REVOKE, "ana", "root"),
        ("role is not granted to the user", methods.USER_REVOKE, "ana", ""),
        ("permission is not granted to the role", methods.ROLE_REVOKE, "admin", b"b"),
        ("invalid auth management", methods.USER_DELETE, "root"),
        ("invalid auth management", methods.ROLE_DELETE, "root"),
    ):
        assert (await error_of(etcd(*call))).endswith(text)
    await etcd(methods.USER_DELETE, "ana")
    await etcd(methods.AUTH_DISABLE)
    assert await ana.put(b"b")


async def test_a_certificate_is_required_and_names_the_user_of_grpc_only(config, tmp_path):
    certificates = Certificates(tmp_path / "certificates")
    config = replace(config, **certificates.settings(1))
    both = certificates.client()
    both.set_alpn_protocols(["h2", "http/1.1"])
    async with running(config, ssl=both) as browser:
        async with await dial(config.http_address, paxoskv.tls_context(config.tls_ca)) as stranger:
            assert (await error_of(Etcd(stranger).put(b"k"))).startswith("UNAVAILABLE")
        async with await dial(config.http_address, certificates.client()) as channel:
            assert channel.transport.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
            await enable(ana := Etcd(channel))
            assert await ana.put(b"a/k", bytes(500_000)) == 2
            assert await error_of(ana.put(b"b")) == DENIED
        async with browser.session.post("/v3/kv/range", json={"key": "YS9r"}) as answer:
            assert (await answer.json())["error"] == "etcdserver: user name is empty"


async def test_with_tls_authentication_is_enabled_although_root_has_no_password(config, tmp_path):
    certificates = Certificates(tmp_path / "certificates")
    config = replace(config, **certificates.settings(1))
    async with (
        running(config, ssl=certificates.client()),
        await dial(config.http_address, certificates.client()) as channel,
    ):
        etcd = Etcd(channel)
        await etcd(methods.USER_ADD, "root", "", m.UserAddOptions(no_password=True))
        await etcd(methods.USER_GRANT, "root", "root")
        await etcd(methods.AUTH_ENABLE)
        assert (await etcd(methods.AUTH_STATUS)).enabled


@pytest.mark.parametrize("call", [(methods.LEASES,), (methods.USER_GET, "ana"), (methods.ROLE_GET, "admin")])
async def test_a_read_checks_the_login_again_when_the_node_has_caught_up(etcd, ana, monkeypatch, call):
    waiting = Reading if call == (methods.LEASES,) else Context
    fresh = waiting.fresh

    async def catch_up(context):
        monkeypatch.setattr(waiting, "fresh", fresh)
        await etcd(methods.USER_PASSWORD, "ana", "another")

    monkeypatch.setattr(waiting, "fresh", catch_up)
    assert await error_of(ana(*call)) == "UNAUTHENTICATED invalid auth token"

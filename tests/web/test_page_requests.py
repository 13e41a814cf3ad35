"""The page's API when the node is slow, busy or distrusted, and the fields that its scripts rely on."""

import asyncio
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest

from paxoskv.diagnosis.survey import Survey
from paxoskv.kv import commands, operations as ops, permissions as rights, replies
from paxoskv.kv.recipe_keys import job_runs
from paxoskv.net import passwords, protocol
from paxoskv.net.passwords import SECRET_CHARS_MAX
from paxoskv.node.api import WriteResult
from paxoskv.node.reads.job_lookup import JobCensus
from paxoskv.node.reads.queue_census import QueueCensus
from paxoskv.node.request_types import Refusal
from paxoskv.web import history, key_edits, lock_and_lease_lists, page, read_requests
from paxoskv.web.entry_encoding import ESCAPED_BYTES_MAX, PREVIEW_BYTES, VALUE_BYTES_SHOWN, to_id
from paxoskv.web.logins import LEASE_MS
from tests.diagnosis.rows import answering
from tests.node.live import BOTH, BUDGET_BYTES, idle
from tests.security import also_with_tls
from tests.virtual_time import NOW, on_virtual_time
from tests.web.served import port


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr("paxoskv.web.local_reads.SEARCH_S", 600)  # real seconds
    monkeypatch.setitem(passwords._COST, "n", 2)


async def as_user(served, user, *permissions):
    await served.node.enforce(*permissions)
    served.log_in(user)


# Changes


@on_virtual_time
async def test_a_change_that_fails_says_whether_it_may_have_been_applied():
    """P25."""

    def write(outcome, caller, command, call, done):
        calls.append(call)
        if outcome is not None:
            done(outcome)

    async with port() as served:
        await as_user(served, "ana")
        calls, unknown = [], "the change may have been applied"
        for outcome, counted, status, text in (
            (None, protocol.OUTCOME_UNKNOWN, 503, f"{unknown}: no node answered in time"),
            (Refusal(protocol.OUTCOME_UNKNOWN, "why"), protocol.OUTCOME_UNKNOWN, 503, f"{unknown}: why"),
            (Refusal(protocol.UNAVAILABLE, "why"), protocol.UNAVAILABLE, 503, "nothing was changed: why"),
            (Refusal(protocol.DENIED, "why"), protocol.DENIED, 403, "nothing was changed: why"),
            (Refusal(protocol.TOO_LARGE, "why"), protocol.TOO_LARGE, 400, "why"),
            (WriteResult(replies.DENIED, 1, 1, ()), protocol.OK, 403, "no role of the user ana"),
            (WriteResult(replies.TOO_MANY_KEYS, 1, 1, ()), protocol.OVERLOADED, 400, "too many keys for one change"),
            (WriteResult(replies.VALUE_TOO_LARGE, 1, 1, ()), protocol.TOO_LARGE, 400, "the store refused the change"),
        ):
            served.node.api.write = partial(write, outcome)
            began_s, answer = NOW.now_s, await served.post("/page/folder", id=b"a/", modified=None)
            assert (answer.status, answer.text[: len(text)], NOW.now_s - began_s < 8) == (status, text, True)
            assert served.node.counted() == {(protocol.WRITE, counted): 1}
        assert not any(call.is_open for call in calls), "the node would go on repeating the write"


@on_virtual_time
async def test_a_change_needs_all_its_fields_and_touches_only_its_own_keys():
    async with port() as served:
        seen = await served.node.put(b"a/", b"a/1", b"a/dir/1", b"a0")
        await as_user(served, "root")
        for path, sent in (
            ("key", {"id": b"a/1", "value": "v"}),
            ("key", {"id": b"a/1", "modified": None}),
            ("key", {"id": b"a/1", "modified": True, "value": "v"}),
            ("key", {"id": 1, "modified": None, "value": "v"}),
            ("key", {"id": b"a/1", "modified": None, "value": "v", "must_expire": 1}),
            ("key", {"id": b"a/1", "modified": None, "restore": 99}),
            *(
                ("key", {"id": b"a/1", "modified": None, "value": "v", "ttl_ms": wrong})
                for wrong in (-1, 1.5, True, "1", ops.TTL_MS_MAX + 1)
            ),
            ("folder", {"id": b"a/"}),
            ("folder", {"id": b"a/", "modified": True}),
            ("folder", {"id": b"", "modified": None}),
        ):
            assert (await served.post(f"/page/{path}", **sent)).status == 400, sent
        assert (await served.request("POST", "/page/key", json=[])).status == 400
        assert (await served.post("/page/key", id=b"a/1", modified=None, restore=1)).status == 404
        assert (await served.post("/page/key", id=b"a/1", modified=0, value="v")).status == 409
        for key, modified, status in ((b"a/1", 0, 409), (b"a/1", None, 412), (b"b", 0, 412)):
            answer = await served.post("/page/key", id=key, modified=modified, value="v", must_expire=True)
            assert answer.status == status
        assert (await served.post("/page/key", id=b"b", modified=0, value="")).json == {"revision": seen + 1}
        assert (await served.post("/page/folder", id=b"a/", modified=seen)).json == {"revision": seen + 2}
        assert [row["text"] for row in (await served.get("/page/keys")).json["rows"]] == ["a0", "b"]


@on_virtual_time
async def test_a_change_needs_a_login_even_while_permissions_are_off():
    async with port() as served:
        for path, sent in (("key", {"value": "v"}), ("folder", {})):
            assert (await served.post(f"/page/{path}", id=b"k", modified=None, **sent)).status == 401
        assert served.node.machine.revision == 1


# Logins


@pytest.mark.parametrize(
    ("permissions", "may_write", "starts", "may_change"),
    [
        ([(b"a/", b"a0", BOTH), (b"b", b"d", rights.READ)], True, ["a/"], True),
        ([(b"", b"", rights.READ)], False, [], False),
        ([(b"a/", b"a0", rights.READ), (b"b/", b"b0", rights.WRITE)], True, ["a/"], False),
    ],
)
@on_virtual_time
async def test_the_page_learns_what_its_user_may_do(permissions, may_write, starts, may_change):
    async def who():
        told = (await served.get("/page/who")).json
        return told["user"], told["is_admin"], told["may_write"], [start["text"] for start in told["starts"]]

    async with port() as served:
        assert await who() == (None, False, False, [])
        await served.node.put(b"a/.lock/1")
        await as_user(served, "ana", *permissions)
        assert await who() == ("ana", False, may_write, starts)
        assert (await served.get("/page/key", id=b"a/k")).json["may_change"] == may_change
        assert (await served.get("/page/locks")).json["locks"][0]["holders"][0]["may_change"] == may_change
        served.log_in("root")
        assert await who() == ("root", True, True, [])
        await served.node.govern((rights.ENFORCE, 0))
        served.log_in("ana")
        assert await who() == ("ana", False, True, [])


@on_virtual_time
async def test_a_login_is_checked_again_after_its_lease_and_ends_only_with_a_request_of_the_page(monkeypatch):
    async def change_the_password(*arguments):
        await served.node.govern((rights.SET_USER, "ana", b"another", b""))
        raise Refusal(protocol.UNAVAILABLE, "no leader")

    async with port() as served:
        await served.node.govern((rights.SET_USER, "ana", passwords.make_verifier("secret"), b"s"))
        for wrong in ({"user": 1}, {"password": None}, {"password": "x" * (SECRET_CHARS_MAX + 1)}):
            assert (await served.post("/page/login", **{"user": "ana", "password": "secret"} | wrong)).status == 400
        served.node.lab.disk.is_quick, began_s = False, NOW.now_s
        assert (await served.post("/page/login", user="ana", password="secret")).json["user"] == "ana"
        assert NOW.now_s - began_s < page.LOGIN_WRITE_S + 0.5, "operators log in to diagnose an outage"
        assert (await served.request("POST", "/page/logout", data="{}")).status == 400, "as a form sends it"
        assert (await served.get("/page/who")).json["user"] == "ana"
        served.node.lab.disk.is_quick = True
        served.node.lab.settle()
        monkeypatch.setattr(key_edits, "write", change_the_password)
        refused = await served.post("/page/login", user="ana", password="secret")
        assert (refused.status, "Set-Cookie" in refused.headers) == (403, False)
        assert "Max-Age=0" in (await served.get("/page/who")).headers["Set-Cookie"]


@on_virtual_time
async def test_a_cookie_names_the_slot_of_its_lease_so_that_a_node_that_lags_accepts_it():
    async with port() as served:
        await served.node.govern((rights.SET_USER, "ana", passwords.make_verifier("secret"), b"s"))
        answer = await served.post("/page/login", user="ana", password="secret")
        [cookie], machine = served.http.cookie_jar, served.node.machine
        login = served.site.view.logins.check(cookie.value)
        assert (login.slot, machine.lease(login.lease).ttl_ms) == (machine.applied_slot, LEASE_MS)
        assert answer.json["ends_s"] == login.end_s


@on_virtual_time
async def test_the_page_learns_whether_there_are_users_and_whether_permissions_count():
    async with port() as served:
        served.site.view.members.survey = AsyncMock(
            return_value=Survey((answering(1, keys=0, revision=1, leader_for_s=1),))
        )
        jobs, queues = AsyncMock(return_value=JobCensus({}, [])), AsyncMock(return_value=QueueCensus())
        served.node.api.metrics = Mock(recent=Mock(charts=list), count_jobs=jobs, count_queues=queues)
        for change, expected in (
            (served.node.govern, (False, False)),
            (partial(served.node.govern, (rights.SET_USER, "root", b"", b"s")), (True, False)),
            (served.node.enforce, (True, True)),
        ):
            await change()
            for told in [(await served.get(f"/page/{name}")).json for name in ("overview", "who")]:
                assert (told["has_users"], told["is_enforced"]) == expected


@on_virtual_time
async def test_a_list_is_read_again_for_another_user():
    """P56."""
    async with port() as served:
        await served.node.put(b"a/k", b"b/k")
        await as_user(served, "root")
        seen = (await served.get("/page/keys")).json["mark"]
        served.log_in("ana")
        listed = (await served.get("/page/keys", seen=seen)).json
        assert ([row["text"] for row in listed["rows"]], listed["total"]) == (["a/"], 1)
        assert (await served.get("/page/sizes")).json["total"] == 1


# Reads


@on_virtual_time
async def test_the_page_reads_without_a_quorum_but_nothing_of_a_distrusted_state():
    """P49."""
    async with port() as served:
        node = served.node
        await node.put(b"k", b"k", b"k")
        await node.write((commands.COMPACT, 2))
        node.lose_quorum()
        node.leadership.leader, node.api.freshness.age_ms = None, lambda: 1234
        told = (await served.get("/page/key", id=b"k")).json
        assert [told[field] for field in ("revision", "oldest", "leader", "age_ms")] == [4, 2, 0, 1234]
        assert [told[field] for field in ("created", "modified", "version")] == [2, 4, 3]
        node.lab.engine.distrust("the state is wrong")
        for name in read_requests.READS:
            assert (await served.get(f"/page/{name}", id=b"k"))[:2] == (503, "the state is wrong\n")


@on_virtual_time
async def test_a_value_is_exact_up_to_its_bound_and_cut_beyond_it():
    async with port() as served:
        for byte, size_bytes, is_cut, is_exact in (
            (b"x", VALUE_BYTES_SHOWN, False, True),
            (b"x", VALUE_BYTES_SHOWN + 1, True, False),
            (b"\xff", ESCAPED_BYTES_MAX, False, False),
        ):
            await served.node.put(b"k", value=byte * size_bytes)
            told = (await served.get("/page/key", id=b"k")).json
            assert (told["is_cut"], bool(told["value_text"]), told["value_bytes"]) == (is_cut, is_exact, size_bytes)
        await served.node.put(b"k", value=b"x" * 999)
        for name, query in (("keys", {}), ("keys", {"text": "k"}), ("recent", {}), ("history", {"id": b"k"})):
            told = (await served.get(f"/page/{name}", **query)).json
            first, *_ = told.get("rows") or told["changes"]
            assert (first["value"], first["is_cut"], first["value_text"]) == (["x" * PREVIEW_BYTES], True, None)


@on_virtual_time
async def test_a_download_has_a_harmless_name_and_type():
    """H1."""
    async with port() as served:
        for key, name in {
            b'a/x"; filename*=\\y\r\n.html': "x_filename_y_.html",
            b"a/b/.hidden/": "hidden",
            b"../\xff": "_",
            b"/": "value",
            b"x" * 200 + b".txt": "x" * 96 + ".txt",
        }.items():
            await served.node.put(key)
            headers = (await served.get("/page/value", id=key)).headers
            assert headers["Content-Disposition"] == f'attachment; filename="{name}"'
            assert headers["Content-Type"] == "application/octet-stream"


@on_virtual_time
async def test_a_head_request_for_a_download_gets_the_length_and_no_body():
    async with port() as served:
        await served.node.put(b"k", value=b"value")
        request = f"HEAD /page/value?id={to_id(b'k')} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
        reader, _ = await served.send(request.encode())
        assert b"Content-Length: 5\r\n" in await reader.readuntil(b"\r\n\r\n")
        assert await reader.read() == b""


@also_with_tls
@on_virtual_time
async def test_a_download_waits_a_while_for_memory_and_counts_until_it_is_read(security):
    """H5."""
    async with port(security=security) as served:
        backlog, value = served.node.backlog, bytes(1_500_000)  # more than the kernel and the client's TLS take
        await served.node.put(b"k", value=value)
        with await backlog.reserve(BUDGET_BYTES):
            began_s, answer = NOW.now_s, await served.get("/page/value", id=b"k")
        assert (answer.status, NOW.now_s - began_s < 6, backlog.is_awaited) == (503, True, False)
        reader, _ = await served.send(f"GET /page/value?id={to_id(b'k')} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        await asyncio.sleep(1)
        assert backlog.used_bytes >= len(value)
        await reader.readuntil(b"\r\n\r\n")
        await reader.readexactly(len(value))
        await idle()
        backlog.check()
        assert backlog.used_bytes == 0


@pytest.mark.parametrize("revisions", [1, 2, 3])
@on_virtual_time
async def test_recent_changes_are_searched_in_steps_back_to_the_oldest_one(monkeypatch, revisions):
    async def recent():
        return [change["revision"] for change in (await served.get("/page/recent", prefix=b"a/")).json["changes"]]

    monkeypatch.setattr(history, "_REVISIONS", revisions)
    async with port() as served:
        await served.node.put(b"a/1", b"a/2", b"b", b"b", b"a/1", b"a/3", b"b")
        assert await recent() == [7, 6, 3, 2]
        await served.node.write((commands.COMPACT, 2))
        assert await recent() == [7, 6, 3]
        monkeypatch.setattr(history, "CHANGES", 2)
        assert await recent() == [7, 6]
        monkeypatch.setattr("paxoskv.web.local_reads.SEARCH_S", -600)
        assert await recent() == []


@on_virtual_time
async def test_lists_are_bounded_in_bytes_but_never_empty_and_sizes_count_all_rows(monkeypatch):
    monkeypatch.setattr(read_requests, "NAMES_BYTES_MAX", 1)
    monkeypatch.setattr(read_requests, "ROWS", 2)
    async with port() as served:
        await served.node.put(b"aa/1", b"aa/2", b"bb", b"cc")
        await served.node.put(b"dd", value=bytes(999))
        listed = (await served.get("/page/keys")).json
        assert (len(listed["rows"]), listed["next"]) == (1, to_id(b"bb"))
        sizes = (await served.get("/page/sizes")).json
        assert [("folder" in row, row["text"], row["count"]) for row in sizes["rows"]] == [
            (False, "dd", 1),
            (True, "aa/", 2),
        ]
        assert (sizes["total"], sizes["bytes"]) == (5, served.node.machine.usage().keys_bytes)
        found = (await served.get("/page/keys", text="/")).json
        assert (len(found["rows"]), found["next"], found["is_partial"]) == (2, None, False)


@on_virtual_time
async def test_the_list_of_leases_skips_any_number_of_logins_and_rounds_no_id(monkeypatch):
    monkeypatch.setattr(lock_and_lease_lists, "LEASES", 2)
    monkeypatch.setattr(lock_and_lease_lists, "_CHUNK", 2)
    async with port() as served:
        node, large = served.node, (1 << 53) + 1
        await as_user(served, "root")
        *_, not_a_login = [await node.grant(LEASE_MS) for _ in range(5)]
        await node.put(b"a/0", lease=not_a_login)
        puts = [ops.put(b"a/%d" % number, b"", large) for number in range(1, 6)]
        await node.write((commands.ACQUIRE, [], puts, [], large, 60_000, (b"host\n", 42, 5_000), b""), "ana")
        await node.write((commands.GRANT_WITH, 60_000, large + 1, commands.SHARED))
        await asyncio.sleep(10)
        listed = (await served.get("/page/leases")).json
        first, second = listed["leases"]
        assert (first["lease"], first["user"], listed["next"], listed["total"]) == (not_a_login, "root", str(large), 3)
        assert (second["lease"], second["user"], second["keys"], len(second["first"])) == (str(large), "ana", 5, 3)
        assert (second["ttl_ms"], round(second["left_ms"], -3)) == (60_000, 50_000)
        assert second["origin"] == {"host": ["host", "\\n"], "pid": 42, "since_s": 5}
        assert (await served.get("/page/key", id=b"a/1")).json["lease"] == str(large)


@on_virtual_time
async def test_a_line_shows_a_bounded_number_of_holders_and_of_waiters(monkeypatch):
    monkeypatch.setattr(lock_and_lease_lists, "SHOWN_MAX", 2)
    async with port() as served:
        await served.node.put(b"a/.lock/1", b"a/.lock/2", b"a/.lock/1", *(b"b/.rwlock/%d.r" % n for n in range(3)))
        first, second = (await served.get("/page/locks")).json["locks"]
        assert [(one["text"], one["modified"]) for one in first["holders"]] == [("a/.lock/1", 4)]
        assert (len(second["holders"]), second["holding"], second["waiters"]) == (2, 3, [])
        await served.node.put(b"a/.lock/0", b"a/.lock/3")
        first, _ = (await served.get("/page/locks")).json["locks"]
        assert ([one["text"] for one in first["waiters"]], first["waiting"]) == (["a/.lock/2", "a/.lock/0"], 3)


@on_virtual_time
async def test_each_time_on_the_page_is_that_of_its_own_event(monkeypatch):
    monkeypatch.setattr("paxoskv.node.reads.view.View.time_s", lambda view, revision, now_s: 10 * revision)
    run = b'{"started_s":7,"duration_s":8,"host":"h","pid":9,"error":"","schedule":"","due_s":6}'
    async with port() as served:
        await served.node.put(b"k", b"n/.lock/1", b"n/.lock/2", b"k")
        await served.node.write(ops.delete(b"n/.lock/1"))
        await served.node.put(b"job" + job_runs.LAST, value=run)
        key, past = [(await served.get("/page/key", id=b"k", revision=at)).json for at in (0, 4)]
        assert (key["created_s"], key["modified_s"], past["modified_s"]) == (20, 50, 20)
        assert [one["time_s"] for one in (await served.get("/page/history", id=b"k")).json["changes"]] == [50, 20]
        [holder] = (await served.get("/page/locks")).json["locks"][0]["holders"]
        [job] = (await served.get("/page/jobs")).json["jobs"]
        last = job["last_success"]
        assert (holder["came_s"], holder["since_s"], last["started_s"], last["duration_s"]) == (40, 60, 7, 8)

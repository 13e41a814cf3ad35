"""doctor points to the cause of a full store, of a reached limit, and of outages that are over."""

import pytest

from tests.cli.statuses import reports

PARTS = dict.fromkeys(("keys", "leases", "users", "sessions", "history"), 100_000)
FULL = {"quota_bytes": 8_000_000, "quota_used_bytes": 8_000_000, "quota_exceeded": True}
ADVISED = {
    "keys": "ls --by-size",
    "leases": "lease list --users",
    "users": "role list",
    "sessions": "clients list",
    "history": "compact REVISION",
}


def report(shell, *statuses):
    for node, role, fields in zip(shell.nodes, ("leader", "follower", "follower"), statuses, strict=True):
        node.always["status"] = reports(role=role, leader=1, cluster="c1", **fields)


def recent(count, last_ago_s):
    return {"period_s": 900, "count": count, "last_ago_s": last_ago_s}


@pytest.mark.parametrize("largest", PARTS)
@pytest.mark.parametrize("short_of_memory", [[], [2]])
async def test_a_full_store_gets_the_advice_for_its_largest_part(shell, largest, short_of_memory):
    report(shell, FULL | {"quota_parts": PARTS | {largest: 7_000_000}, "short_of_memory": short_of_memory}, {}, {})
    [problem] = (await shell("doctor", "-o", "json")).document["problems"]
    remedy = problem["remedy"]
    assert all(f"{7.0 if part == largest else 0.1} MB of {part}" in remedy for part in PARTS)
    assert [part for part, words in ADVISED.items() if words in remedy] == [largest]
    assert ("folders" in remedy) == (largest == "keys")


@pytest.mark.parametrize("parts", [None, 7, {"leases": "many"}])
async def test_without_the_parts_the_keys_are_suspected(shell, parts):
    report(shell, FULL | {"quota_parts": parts}, {}, {})
    [problem] = (await shell("doctor", "-o", "json")).document["problems"]
    assert (ADVISED["keys"] in problem["remedy"], "The store holds" in problem["remedy"]) == (True, False)


@pytest.mark.parametrize(
    ("name", "node", "command"),
    [
        ("watches_max", 1, "clients list"),
        ("watches_per_connection_max", 1, "clients list"),
        ("connections_max", 1, "clients list"),
        ("leases_max", 0, "lease list --users"),
    ],
)
async def test_the_search_for_a_leak_is_advised_before_a_higher_limit(shell, name, node, command):
    report(shell, {"limits": [{"name": name, "used": 8, "limit": 10, "node": node}]}, {}, {})
    [problem] = (await shell("doctor", "-o", "json")).document["problems"]
    first, rest = problem["remedy"].split(". ", 1)
    assert (f"`paxoskv {command}`" in first, name in rest) == (True, True)


async def test_changes_of_the_leader_and_stalls_are_notes_that_leave_the_exit_code_alone(shell):
    restarted = {"recent_leader_changes": recent(1, 12.0), "leader_for_s": 12.0, "recent_stalls": recent(0, None)}
    steady = {"recent_leader_changes": recent(4, 11.9), "recent_stalls": recent(1, 30.2)}
    was_cut_off = {"recent_leader_changes": recent(2, 1.0), "recent_stalls": recent(1200, 2.0)}
    report(shell, restarted, steady, was_cut_off)
    notes = [
        "the leader has changed 4 times in the last 15 minutes, most recently 12 s ago",
        "node 2 has stalled once in the last 15 minutes, 30 s ago",
        "node 3 has stalled 1,200 times in the last 15 minutes, most recently 2 s ago",
    ]
    text, json = await shell("doctor"), await shell("doctor", "-o", "json")
    assert (text.code, text.out.decode().splitlines()[1:]) == (0, [f"note: {note}" for note in notes])
    assert (json.code, json.document["verdict"], json.document["notes"]) == (0, "All is well", notes)


async def test_an_old_change_that_a_node_has_only_just_heard_of_gets_no_note(shell):
    report(shell, {"leader_for_s": 2000.0}, {"recent_stalls": "many"}, {"recent_leader_changes": recent(1, 1.0)})
    assert (await shell("doctor", "-o", "json")).document["notes"] == []

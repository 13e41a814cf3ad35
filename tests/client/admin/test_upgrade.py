"""`upgrade finish` does not believe a leader of an earlier release, which has nothing to finish (P35)."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from paxoskv.cli.admin import upgrade as command
from paxoskv.cli.app import run
from paxoskv.client.admin import members, upgrade
from paxoskv.client.admin.members import Member, Membership
from paxoskv.errors import Unavailable

STATUSES = {
    "0.3.0": {"can_downgrade": True},
    "0.4.0": {"missing_features": []},
    "0.10.0": {"missing_features": [], "previous_release": "0.9.0"},
    "0.13.0": {"version": "0.13.0", "missing_features": [], "previous_release": "0.12.0"},
    "open": {"version": "0.14.0", "missing_features": ["xxh64 checksums"], "previous_release": "0.13.0"},
    "finished": {"version": "0.14.0", "missing_features": [], "previous_release": "0.13.0"},
}


def client_of(monkeypatch, nodes, connected=None):
    """Return a client whose leader calls the upgrade finished. nodes: a key of STATUSES for each, or "down"."""

    async def known(_):
        return Membership(0, 2, True, tuple(Member(at, "voter", "", one, 0) for at, one in enumerate(nodes, 1)))

    async def status(endpoint):
        if endpoint is None and connected:
            return {"node": 1, **STATUSES[connected]}
        if endpoint in ("down", None):
            raise Unavailable("connection refused")
        return STATUSES[endpoint]

    async def read(*_):
        return SimpleNamespace(is_finished=1)

    monkeypatch.setattr(members, "known", known)
    return SimpleNamespace(status=status, _read=read)


async def finish(monkeypatch, nodes, is_rehearsal=False):
    return await upgrade.finish(client_of(monkeypatch, nodes), 1, is_rehearsal=is_rehearsal)


@pytest.mark.parametrize("is_rehearsal", [False, True])
@pytest.mark.parametrize("older", ["0.3.0", "0.4.0", "0.10.0", "0.13.0"])
async def test_a_member_that_was_left_out_is_named(monkeypatch, older, is_rehearsal):
    with pytest.raises(Unavailable, match="node 3 runs an older version: upgrade it first"):
        await finish(monkeypatch, ["down", "open", older], is_rehearsal)


@pytest.mark.parametrize(
    "nodes", [["0.10.0", "0.13.0"], ["open", "finished", "down"], ["0.3.0", "0.3.0"], ["down"]], ids=str
)
async def test_the_leader_is_believed_unless_a_later_release_has_something_to_finish(monkeypatch, nodes):
    assert await finish(monkeypatch, nodes)


@pytest.mark.parametrize(
    ("nodes", "connected", "release", "silent", "warning"),
    [
        (["0.13.0", "0.13.0", "down"], None, "0.13.0", [3], "node 3 could not be asked"),
        (["", "finished", "down"], None, "0.14.0", [1, 3], "nodes 1, 3 could not be asked"),
        (["down", "down"], "0.13.0", "0.13.0", [2], "node 2 could not be asked"),
        (["0.13.0", "finished"], None, "0.14.0", [], ""),
        (["0.3.0"], None, None, [], ""),
    ],
)
def test_the_command_names_the_release_and_the_members_that_it_could_not_ask(
    monkeypatch, capfd, nodes, connected, release, silent, warning
):
    kv = client_of(monkeypatch, nodes, connected)
    monkeypatch.setattr(command, "perform", lambda _, work: asyncio.run(work(kv)))
    assert run(["upgrade", "finish"]) == 0
    out, err = capfd.readouterr()
    assert f"all features of {f'release {release}' if release else 'the release of the node'}" in out
    assert warning in err
    assert bool(err) == bool(silent)
    assert run(["upgrade", "finish", "-o", "json"]) == 0
    document = json.loads(capfd.readouterr().out)
    assert (document["finished"], document["release"], document["not_asked"]) == (True, release, silent)


@pytest.mark.parametrize(
    ("options", "beginning"), [(["--dry-run"], "all members are upgraded: "), ([], "the upgrade is finished, and ")]
)
def test_the_result_begins_as_scripts_expect_and_claims_only_the_features_of_the_release(
    monkeypatch, capfd, options, beginning
):
    async def ask(_, is_rehearsal):
        return not is_rehearsal

    kv = client_of(monkeypatch, ["open", "open", "down"])
    monkeypatch.setattr(upgrade, "_ask", ask)
    monkeypatch.setattr(command, "perform", lambda _, work: asyncio.run(work(kv)))
    assert run(["upgrade", "finish", *options]) == 0
    out = capfd.readouterr().out
    assert out.startswith(beginning)
    assert "features of release 0.14.0" in out

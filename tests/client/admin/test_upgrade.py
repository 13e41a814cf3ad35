"""`upgrade finish` does not believe a leader of an earlier release, which has nothing to finish (P35)."""

from types import SimpleNamespace

import pytest

from paxoskv.client.admin import members, upgrade
from paxoskv.client.admin.members import Member, Membership
from paxoskv.errors import Unavailable

STATUSES = {
    "0.3.0": {"can_downgrade": True},
    "0.4.0": {"missing_features": []},
    "0.10.0": {"missing_features": [], "previous_release": "0.9.0"},
    "0.13.0": {"missing_features": [], "previous_release": "0.12.0"},
    "open": {"missing_features": ["xxh64 checksums"], "previous_release": "0.13.0"},
    "finished": {"missing_features": [], "previous_release": "0.13.0"},
}


async def finish(monkeypatch, nodes, is_rehearsal=False):
    """Ask a leader that calls the upgrade finished. nodes: a key of STATUSES for each, or "down"."""

    async def known(_):
        return Membership(0, 2, True, tuple(Member(at, "voter", "", one, 0) for at, one in enumerate(nodes, 1)))

    async def status(endpoint):
        if endpoint == "down":
            raise Unavailable("connection refused")
        return STATUSES[endpoint]

    async def read(*_):
        return SimpleNamespace(is_finished=1)

    monkeypatch.setattr(members, "known", known)
    return await upgrade.finish(SimpleNamespace(status=status, _read=read), 1, is_rehearsal=is_rehearsal)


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

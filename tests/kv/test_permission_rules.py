"""Each rule of users and roles, at its edges (P56)."""

from itertools import combinations, product

import pytest

from paxoskv.kv import commands, permissions
from paxoskv.kv.apply.permission_checks import MissingPermission, lack_of
from paxoskv.kv.operations import BadCommand
from paxoskv.kv.permissions import (
    ADD_ROLE,
    ADD_USER,
    ADMIN,
    ALLOW,
    COPY,
    GIVE,
    READ,
    SET_PASSWORD,
    SET_USER,
    Permissions,
)
from paxoskv.kv.replies import ALREADY_EXISTS, APPLIED, DENIED, NO_SUCH_USER
from paxoskv.kv.validation import decode_command

pytestmark = pytest.mark.core

START = [
    (SET_USER, "root", b"v", b"secret"),
    (GIVE, "root", ADMIN),
    (SET_USER, "ana", b"v", b""),
    *(action for role in ("one", "two") for action in ((ADD_ROLE, role), (GIVE, "ana", role))),
    (permissions.ENFORCE, 1),
]


def after(*actions):
    state = Permissions()
    assert {state.change("root", action) for action in (*START, *actions)} == {APPLIED}
    return state


def test_two_grants_allow_exactly_the_keys_of_either():
    def keys(start, end):
        return {key for key in (b"a", b"b", b"c", b"d") if start <= key and (not end or key < end)}

    intervals = list(combinations([b"a", b"b", b"c", b"d", b""], 2))
    for first, second in product(intervals, repeat=2):
        state = after((ALLOW, "one", *first, READ), (ALLOW, "two", *second, READ))
        allowed = [asked for asked in intervals if state.allows("ana", READ, *asked)]
        assert allowed == [asked for asked in intervals if keys(*asked) <= keys(*first) | keys(*second)]


@pytest.mark.parametrize(
    "action",
    [
        (),
        7,
        ([], "a"),
        (ADD_ROLE, ""),
        (ALLOW, ADMIN, b"a", b"b", READ),
        (ALLOW, "one", b"a", b"b", 4),
        (ALLOW, "one", b"a", b"a", READ),
        (COPY, ADMIN, 1),
        (COPY, "one", 2),
    ],
)
def test_an_action_with_one_bad_field_is_refused(action):
    with pytest.raises(BadCommand):
        permissions.check_action(action)


@pytest.mark.parametrize(
    ("action", "code"),
    [
        ((ADD_USER, "ana", b"other", b""), ALREADY_EXISTS),
        ((ADD_ROLE, "one"), ALREADY_EXISTS),
        ((ADD_ROLE, ADMIN), ALREADY_EXISTS),
        ((permissions.DROP_USER, "ben"), NO_SUCH_USER),
        ((GIVE, "ben", "one"), NO_SUCH_USER),
        ((GIVE, "ana", "unknown"), NO_SUCH_USER),
        ((permissions.TAKE, "ana", ADMIN), NO_SUCH_USER),
        ((ADD_USER, "third", b"v", b""), DENIED),
        ((ALLOW, "one", b"third", b"", READ), DENIED),
    ],
)
def test_a_refused_action_has_its_code_and_changes_nothing(action, code, monkeypatch):
    monkeypatch.setattr(permissions, "COUNT_MAX", 2)
    state = after((ALLOW, "one", b"a", b"b", READ), (ALLOW, "one", b"c", b"d", READ))
    before = list(state.held())
    assert (state.change("root", action), list(state.held())) == (code, before)


@pytest.mark.parametrize("action", [(SET_USER, "ana", b"new", b""), (SET_PASSWORD, "ana", b"new", 0)])
def test_a_new_password_begins_an_epoch_and_keeps_the_roles(action):
    assert after(action).users["ana"] == permissions.User(b"new", epoch=len(START) + 1, roles=("one", "two"))


def test_a_role_that_is_created_again_does_not_return_to_its_users():
    assert after((permissions.DROP_ROLE, "one"), (ADD_ROLE, "one")).users["ana"].roles == ("two",)


def test_an_unknown_user_has_no_epoch_and_reads_nothing():
    assert (after().epoch_of("ben"), after().readable_by("ben")) == (0, [])


def test_a_costly_verifier_needs_its_feature():
    assert permissions.features_of((SET_USER, "ana", permissions.HARD_VERIFIER, b"")) == {permissions.HARD_PASSWORDS}


def test_all_roles_that_back_up_survive_a_snapshot():
    loaded = Permissions()
    loaded.take(after((COPY, "one", 1), (COPY, "two", 1)).held())
    assert loaded.copiers == {"one", "two"}


def test_a_restored_cluster_has_its_own_secret_and_only_the_owners_of_leases():
    state = after()
    state.own("ana", Permissions.SESSION, 1)
    state.own("ana", Permissions.LEASE, 2)
    heir = state.inherited(b"restored")
    assert (heir.owners, len(heir.secret)) == ({(Permissions.LEASE, 2): "ana"}, 32)
    assert heir.secret != state.inherited(b"another").secret
    assert Permissions().inherited(b"restored").secret == b""


@pytest.mark.parametrize(
    ("user", "encoded", "lack"),
    [
        ("ben", commands.open_session(), MissingPermission()),
        ("root", commands.compact(1, 1, 0, 1), None),
        ("ana", commands.compact(1, 1, 0, 1), MissingPermission()),
        ("ana", commands.govern(1, 1, 0, (SET_PASSWORD, "root", b"new", 0)), MissingPermission()),
        ("ana", commands.govern(1, 1, 0, (SET_PASSWORD, "ana", b"new", 0)), None),
    ],
)
def test_a_command_without_keys_needs_a_user_or_an_administrator(user, encoded, lack):
    command = decode_command(encoded)
    command.user = user
    assert lack_of(after(), command, may_use=lambda user, lease: True) == lack


@pytest.mark.parametrize(
    ("action_of", "most"),
    [
        (lambda size: (ADD_ROLE, "r" * size), permissions.NAME_CHARS_MAX),
        (lambda size: (SET_USER, "ana", bytes(size), b""), permissions.SECRET_BYTES_MAX),
        (lambda size: (SET_PASSWORD, "ana", b"new", size - 3), permissions.SECRET_BYTES_MAX),
        (lambda size: (ALLOW, "one", bytes(size), b"", READ), permissions.BOUND_BYTES_MAX),
    ],
)
def test_a_field_may_be_exactly_as_long_as_its_limit(action_of, most):
    permissions.check_action(action_of(most))
    with pytest.raises(BadCommand):
        permissions.check_action(action_of(most + 1))


@pytest.mark.parametrize("item", [(0, 1, 1, "secret"), (1, "ana", b"v", "epoch", ()), (9, 1, 1, "ana")])
def test_an_item_of_a_snapshot_with_one_bad_field_is_refused(item):
    with pytest.raises(BadCommand):
        permissions.check_held([item])


def test_a_copy_for_a_file_differs_only_in_its_secret():
    assert list(after().held(b"file")) == list(after().inherited(b"file").held())


def test_owners_are_forgotten_and_digested_as_in_earlier_releases():
    """Members of two releases compare their digests during an upgrade."""
    state, counts = after(), []
    for lease in range(1, 10):
        state.own("ana", Permissions.LEASE, lease)
        counts.append(len(state.owners))
        if lease == 5:
            state.end(Permissions.LEASE, 1)
    assert counts == [1, 2, 3, 4, 5, 6, 7, 7, 8]
    assert state.contents() == (15372441134494169664, 9233922889768416979)

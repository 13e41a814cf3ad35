"""The gate of the log: what passes it is applied, by a member that was there and by one that has restarted (P35)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import pytest

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands, operations as ops, permissions
from paxoskv.kv.command_schema import OPERATIONS
from paxoskv.kv.commands import BadCommand, encode_batch
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.members import Member
from paxoskv.kv.operations import NUMBER_MAX, TXN
from paxoskv.kv.permissions import NAME_CHARS_MAX, SECRET_BYTES_MAX
from paxoskv.kv.state_machine import Machine
from paxoskv.kv.validation import Decoded, Entry, admit, admit_own, decode_command

pytestmark = pytest.mark.core

LIMITS = KvLimits(
    key_bytes_max=40,
    value_bytes_max=60,
    command_bytes_max=3_000,
    sessions_max=8,
    session_replies_max=4,
    leases_max=6,
    lease_keys_max=3,
    command_keys_max=8,
    reply_bytes_max=400,
    grown_value_bytes_max=50,
    expiry_keys_max=3,
)

NUMBERS = (0, 1, 2, 3, 1 << 32, NUMBER_MAX - 1, NUMBER_MAX, NUMBER_MAX + 1, -1)
BYTES = (b"", b"\0", b"k1", b"k2", b"k3", b"\xff" * 40, b"\xff" * 41, b"v" * 60, b"v" * 61, None, "k1")
TEXTS = (b"%d" % NUMBER_MAX, b"%d" % -NUMBER_MAX, b"-0", b"+1", b" 1", b"1_0", "\u0661".encode(), b"7")
NAMES = ("", "root", "ana", "\0", "é" * NAME_CHARS_MAX, "\U0001f600" * (NAME_CHARS_MAX + 1), "admin", 5)


def argument(random: Random, name: str) -> Any:
    """Return any argument of an operation, at its limits and beyond."""
    if name in ("lease", "limit", "options", "order") or name.endswith(("_min", "_max")):
        return random.choice((*NUMBERS, *range(16)))
    if name == "delta":
        return random.choice((*NUMBERS, -NUMBER_MAX - 1))
    return random.choice(BYTES[:6] if random.random() < 0.9 else (*BYTES, *TEXTS))


def operation(random: Random, depth: int = 1) -> tuple[Any, ...]:
    """Return any operation of the table, also in transactions; a new one is tried without a word here."""
    if random.random() < 0.25 and depth < 6:
        compares = tuple(compare(random) for _ in range(random.randrange(3)))
        return TXN, compares, *(tuple(operation(random, depth + 1) for _ in range(random.randrange(4))) for _ in "ab")
    op = random.choice([*OPERATIONS, random.randrange(256)] if random.random() < 0.05 else [*OPERATIONS])
    shape = OPERATIONS.get(op)
    return op, *(argument(random, name) for name in (shape.__struct_fields__ if shape else ("key",)))


def compare(random: Random) -> tuple[Any, ...]:
    """Return any compare."""
    target, start = random.randrange(6), argument(random, "key")
    operand = None if target == ops.ABSENT else argument(random, "value" if target == ops.VALUE else "limit")
    return target, random.randrange(2 if target == ops.ABSENT else 4), start, random.choice((None, b"", b"k3")), operand


def action(random: Random) -> tuple[Any, ...]:
    """Return any change of users and roles."""
    user, role, secret = random.choice(NAMES), random.choice(NAMES), bytes(random.choice((0, 1, SECRET_BYTES_MAX)))
    bounds = argument(random, "start"), argument(random, "end")
    users = (1, user, secret, secret), (2, user), (3, user, role), (3, user, "admin"), (4, user, role)
    return random.choice(
        (
            *users,
            (5, role, *bounds, random.randrange(5)),
            (6, role),
            (7, random.randrange(3)),
            (8, role, random.randrange(3)),
            (9,),
        )
    )


def members(random: Random) -> list[Member]:
    """Return any members."""
    nodes = sorted(random.sample((1, 2, 3, 1 << 31, 1 + (1 << 31)), 3))
    return [Member(node, random.randint(1, 4), random.choice(("a:1", "a:1", "a" * 301)), "") for node in nodes]


class Life:
    """A machine to which everything is applied that passes the gate. refused: what did not, by its first words."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.machine = Machine(LIMITS)
        self.refused: Counter[str] = Counter()
        self._seqs: Counter[int] = Counter()

    def header(self) -> tuple[int, int, int]:
        """Return session, seq and acked, mostly those of a client in good order."""
        random = self.random
        if random.random() < 0.1:
            return random.choice(NUMBERS), random.choice(NUMBERS), random.choice(NUMBERS)
        session = random.choice((1, 1, 1, 2, 3, random.randint(1, 9)))
        self._seqs[session] = NUMBER_MAX - 3 if random.random() < 0.005 else self._seqs[session] + 1
        return session, self._seqs[session], max(0, self._seqs[session] - random.choice((1, 1, 2, 5)))

    def client(self) -> Entry:
        """Let a command of a client through the gate, perhaps in somebody's name. Raises: BadCommand."""
        random, header = self.random, self.header()
        op, *arguments = operation(random)
        leases = [random.choice(NUMBERS[:6]) for _ in range(random.randrange(5))]
        command = random.choice(
            (pack((op, *header, *arguments)),) * 6
            + (pack((commands.GOVERN, *header, action(random))),) * 2
            + (commands.open_session(), commands.keep_alive(leases), commands.close_session(*header))
            + (pack((commands.CAS, *header, b"k1", b"", random.randrange(4), argument(random, "value"))),)
            + (commands.grant(*header, random.choice((0, 500, LIMITS.lease_ttl_ms_max, NUMBER_MAX))),)
            + (commands.revoke(*header, random.choice(NUMBERS)), commands.compact(*header, random.choice(NUMBERS)))
        )
        user = random.choice((None, None, "root", "root", "ana", NAMES[4], *NAMES[:-1]))
        entry = admit(command, LIMITS, user)
        return admit(entry[0], LIMITS, is_forwarded=True) if random.random() < 0.2 else entry

    def own(self) -> Entry:
        """Let a command of a node through the gate. Raises: BadCommand."""
        random, machine = self.random, self.machine
        last = machine.members[-1].slot if machine.members else 0
        return admit_own(
            random.choice(
                (
                    commands.extend(),
                    commands.finish_restore(random.choice((0, 10**15, 1 << 60))),
                    commands.resume(machine.applied_slot, random.choice((0, 5, 100_000))),
                    commands.change_members(random.choice((last, last, 9)), random.randrange(4), members(random)),
                )
            )
        )

    def _passed(self, makers: Sequence[Callable[[], Entry]]) -> list[Entry]:
        entries = []
        for make in makers:
            try:
                entries.append(make())
            except BadCommand as error:
                self.refused[str(error)[:20]] += 1
        return entries

    def live(self, slots: int) -> None:
        """Apply some slots, each to this machine and now and then to one that has just loaded its state."""
        for slot in range(1, slots + 1):
            own = [self.own] if self.random.random() < 0.1 else []
            entries = self._passed([*own, *[self.client] * self.random.randrange(6)])
            for command, fields in entries:
                decoded = decode_command(command)
                assert (decoded, decoded.user) == (fields, fields.user)
            value = encode_batch(self.random.choice((0, 0, 1, 700_000)), [command for command, _ in entries])
            other = self.restarted() if not slot % 8 else None
            replies = self.machine.apply(slot, value)
            if other is not None:
                assert (other.apply(slot, value), other.digest()) == (replies, self.machine.digest())
                self.machine = other

    def restarted(self) -> Machine:
        """Return a machine made from the checkpoint of this one."""
        machine = Machine(LIMITS)
        loading = machine.loading()
        for piece in self.machine.snapshot():
            loading.take(piece)
        machine.loaded(loading)
        return machine


def test_every_admitted_command_is_applied_and_survives_a_restart() -> None:
    """P35: nothing raises, at the limits of every field and beyond; the others' applying comes to the same state."""
    refused: Counter[str] = Counter()
    for seed in range(25):
        life = Life(seed)
        life.live(80)
        refused += life.refused
    assert len(refused) > 30, "the gate has hardly been tried"


@pytest.mark.parametrize("name", ["", "x" * (NAME_CHARS_MAX + 1)])
def test_a_command_with_an_invalid_user_name_is_not_admitted(name: str) -> None:
    """A certificate may hold any name, but a member would end if it applied a command in one of 65 characters."""
    command = commands.open_session()
    with pytest.raises(BadCommand, match="1 to 64 characters"):
        admit(command, LIMITS, name)
    passed_on = pack((commands.ON_BEHALF, 0, 0, 0, name, command))
    with pytest.raises(BadCommand, match="1 to 64 characters"):
        admit(passed_on, LIMITS, is_forwarded=True)


@pytest.mark.parametrize("name", ["", "x" * (NAME_CHARS_MAX + 1), "x" * 100_000])
def test_a_log_that_holds_such_a_name_opens_with_the_state_that_its_leader_had(name: str) -> None:
    """Leaders of 0.1.0 let them in, and applied the fields that they had checked before they added the name."""
    leader, reader = Machine(LIMITS), Machine(LIMITS)
    governed = [commands.open_session(), commands.govern(1, 1, 0, (1, "root", b"v", b"s"))]
    for slot, plain in enumerate((*governed, commands.open_session(), commands.put(2, 1, 0, b"k", b"v")), 1):
        fields = decode_command(plain)
        fields.user = name
        value = encode_batch(0, [pack((commands.ON_BEHALF, 0, 0, 0, name, plain))])
        assert leader.apply(slot, value, Decoded(0, [fields])) == reader.apply(slot, value)
    assert reader.get(b"k") is not None
    assert leader.digest() == reader.digest()


def test_a_client_cannot_send_a_command_in_the_name_of_another_user():
    forged = pack((commands.ON_BEHALF, 0, 0, 0, "root", commands.open_session()))
    admit(forged, LIMITS, is_forwarded=True)
    with pytest.raises(BadCommand, match="only nodes"):
        admit(forged, LIMITS, "guest")


@pytest.mark.parametrize(
    ("action", "limit"),
    [
        (lambda data: (permissions.SET_USER, "a", data, b""), SECRET_BYTES_MAX),
        (lambda data: (permissions.ADD_USER, "a", b"", data), SECRET_BYTES_MAX),
        (lambda data: (permissions.SET_PASSWORD, "a", data[1:], 1), SECRET_BYTES_MAX),
        (lambda data: (permissions.ALLOW, "a", data, b"", permissions.READ), permissions.BOUND_BYTES_MAX),
        (lambda data: (permissions.ALLOW, "a", b"", data, permissions.READ), permissions.BOUND_BYTES_MAX),
    ],
)
def test_secrets_and_bounds_are_admitted_up_to_their_limit(action, limit):
    admit(commands.govern(1, 1, 0, action(bytes(limit))), KvLimits())
    with pytest.raises(BadCommand, match=f"at most {limit} bytes"):
        admit(commands.govern(1, 1, 0, action(bytes(limit + 1))), KvLimits())

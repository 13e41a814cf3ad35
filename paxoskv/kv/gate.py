"""The gate of the log: what has passed it can be applied by every member, and nothing else is ever proposed (P35).

A member ends where it cannot apply what was chosen, and ends again at each start; so one command that nobody can read
would end the whole cluster for good. `Proposals` therefore takes entries, and only the two functions here make them:
`admit` for what clients send, whoever has passed it on, and `admit_own` for what a node proposes by itself. Both read a
command with the decoder of those who will apply it, `read`.

Members may be of different versions. What not all of them know waits on the leader until they do (`features_needed`).
"""

from __future__ import annotations

from typing import Final, NewType

from paxoskv.kv import rights
from paxoskv.kv.commands import (
    CARRIED_OUT,
    FORMS,
    GOVERN,
    GRANT,
    GRANT_WITH,
    KEEP_ALIVE,
    OPEN_SESSION,
    REVOKE,
    BadCommand,
    Decoded,
    Fields,
    UnknownCommand,
    check,
    decode_batch,
    decode_command,
    on_behalf,
)
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import ETCD, NEWER_TARGETS, NUMBER_MAX, OPERATIONS, features_of
from paxoskv.untrusted import shown

FEATURES: Final = frozenset(
    {
        *(form.feature for form in FORMS.values()),
        *(shape.feature for shape in OPERATIONS.values()),
        *(feature for shape in OPERATIONS.values() for feature in shape.newer_options.values()),
        *NEWER_TARGETS.values(),
        rights.HARD_PASSWORDS,
        *rights.NEWER_ACTIONS.values(),
    }
    - {""}
)
"""What this version understands and an older one may not, by name; nodes announce it to one another."""

Entry = NewType("Entry", tuple[bytes, Fields])
"""A command that may enter the log, and its fields as every member will decode them.

To the interpreter a bare tuple: one is made for every put.
"""


def admit(
    command: bytes, limits: KvLimits, user: str | None = None, is_forwarded: bool = False, has_users: bool = True
) -> Entry:
    """Let a command of a client through.

    user: in whose name it is to stand in the log, None for nobody's. is_forwarded: a node has passed it on, which may
    have said so already. has_users: whether anybody has ever made a user. Before that, only what begins a session or a
    lease has a name, so that its owner still has it when permissions count.
    Raises: BadCommand, or CommandTooLarge for a key or a value beyond `limits` (H1, H3).
    """
    fields = check(command, limits, is_forwarded)
    if user is not None and (has_users or fields[0] in (OPEN_SESSION, GRANT, GRANT_WITH)):
        command, fields = on_behalf(user, command, fields)
    return Entry((command, fields))


def admit_own(command: bytes) -> Entry:
    """Let through what a node has made itself. Raises: BadCommand."""
    return Entry((command, decode_command(command)))


def features_needed(fields: Fields) -> frozenset[str]:
    """Return what every member has to understand before a command may be proposed."""
    op = fields[0]
    if op in CARRIED_OUT:
        return frozenset(features_of((op, *fields[4:])))
    if op == GOVERN:
        return rights.features_of(fields[4])
    if (op == REVOKE and fields[4] > NUMBER_MAX) or (op == KEEP_ALIVE and max(fields[4]) > NUMBER_MAX):
        return frozenset((ETCD,))
    feature = FORMS[op].feature
    return frozenset((feature,)) if feature else frozenset()


def read(slot: int, value: bytes) -> Decoded:
    """Decode what was chosen in a slot. Its commands have passed the gate: one that fails is of a newer version.

    Raises: BadBatch or UnknownCommand, which end the node: to skip a command would make it another replica.
    """
    elapsed_ms, commands, features = decode_batch(value)
    if unknown := [shown(feature) for feature in features if feature not in FEATURES]:
        raise UnknownCommand(
            f"slot {slot} takes a newer version, which understands {', '.join(unknown)}: upgrade this node"
        )
    try:
        return Decoded(elapsed_ms, [decode_command(command) for command in commands], features)
    except BadCommand as error:
        raise UnknownCommand(f"slot {slot} holds a command that this version cannot apply: {error}") from error

"""Describes the value of a slot for a person. Long keys and values are cut, and no password hash or secret is shown."""

from __future__ import annotations

from msgspec.structs import asdict

from paxoskv.kv import command_schema, operations as ops, permissions
from paxoskv.kv.commands import BadBatch, BadCommand, decode_batch
from paxoskv.kv.validation import decode_command

SHOWN_BYTES_MAX = 60

_TARGETS = ("value", "version", "created", "modified", "lease")
_RELATIONS = ("=", "!=", "<", ">")
_PUT_OPTIONS = {ops.IF_ABSENT: "if absent", ops.IF_PRESENT | ops.MUST_EXIST: "if present", ops.KEEP_LEASE: "same lease"}
_ACTIONS = {
    permissions.SET_USER: "set user {}",
    permissions.ADD_USER: "add user {}",
    permissions.DROP_USER: "drop user {}",
    permissions.SET_PASSWORD: "set the password of {}",
    permissions.GIVE: "give {} the role {}",
    permissions.TAKE: "take from {} the role {}",
    permissions.ADD_ROLE: "add role {}",
    permissions.DROP_ROLE: "drop role {}",
    permissions.ALLOW: "set the access of role {} from {} to {}: {}",
    permissions.COPY: "let role {} back up: {}",
    permissions.ENFORCE: "enforce permissions: {}",
}
"""Fields without a place here are not shown: they hold password hashes, and the secret that signs tokens."""
_UNTOLD = ("session", "seq", "acked", "options")


def value_in_words(value: bytes, with_sessions: bool = False) -> list[str]:
    """Return a phrase for each command in a value, or one for a value without commands."""
    if not value:
        return ["no-op"]
    try:
        batch = decode_batch(value)
    except BadBatch:
        return [f"{len(value)} bytes that are not a batch"]
    return [_command(command, with_sessions) for command in batch.commands] or [f"{batch.elapsed_ms} ms pass"]


def _command(encoded: bytes, with_session: bool) -> str:
    try:
        command = decode_command(encoded)
    except BadCommand:
        return f"{len(encoded)} bytes that are not a command"
    user = f", by {_shown(command.user)}" if command.user else ""
    return _phrase(command) + user + (f" ({command.session}/{command.seq})" if with_session else "")


def _phrase(command: command_schema.Command) -> str:
    match command:
        case command_schema.Put(key=key, value=value, lease=lease):
            return f"{_shown(key)} = {_shown(value)}" + (f", lease {lease}" if lease else "")
        case command_schema.PutWith(key=key, value=value, lease=lease, options=options):
            words = [f"{_shown(key)} {'keeps its value' if options & ops.KEEP_VALUE else '= ' + _shown(value)}"]
            if lease:
                words.append(f"for {lease} ms" if options & ops.EXPIRES else f"lease {lease}")
            return ", ".join([*words, *(text for bits, text in _PUT_OPTIONS.items() if options & bits)])
        case command_schema.Cas(key=key, value=value, condition=condition, operand=operand):
            target = (ops.VALUE, ops.ABSENT, ops.MODIFIED)[condition]
            return f"{_shown(key)} = {_shown(value)}, if {_compare(target, ops.EQUAL, key, None, operand)}"
        case command_schema.Txn(compares=compares, then=then, otherwise=otherwise):
            tests = " and ".join(_compare(*compare) for compare in compares)
            steps = f"if {tests} then {_steps(then)} else {_steps(otherwise)}" if compares else _steps(then)
            return f"{command.name}: {steps}"
        case command_schema.Enqueue(key=key, values=values, spare=spare):
            return f"enqueue {_shown(key)}, {len(values)} values, {spare} spare numbers"
        case command_schema.Exchange(key=key, ends=ends, periods=periods, count=count, lease=lease):
            asked = f"exchange {_shown(key)}, end {len(ends)} claims, pick {count + len(periods)} items"
            return asked + (f", lease {lease}" if lease else "")
        case command_schema.Amend(key=key, action=action, names=names):
            return f"amend {_shown(key)}, {('requeue', 'discard', 'pause', 'resume')[action]}, {len(names)} names"
        case command_schema.AuthCommand(action=(kind, *fields)):
            return _ACTIONS[kind].format(*map(_shown, fields))
    named = {name: field for name, field in asdict(command).items() if field and name not in _UNTOLD}
    subject = f"{command.name} {_shown(named.pop('key'))}" if "key" in named else command.name
    return ", ".join([subject, *(f"{name} {_shown(field)}" for name, field in named.items())])


def _compare(target: int, relation: int, start: bytes, end: bytes | None, operand: object) -> str:
    keys = _shown(start) if end is None else f"{_shown(start)} to {_shown(end)}"
    if target == ops.ABSENT:
        return f"{keys} is {'absent' if relation == ops.EQUAL else 'present'}"
    return f"{_TARGETS[target]} of {keys} {_RELATIONS[relation]} {_shown(operand)}"


def _steps(steps: tuple[command_schema.Step, ...]) -> str:
    return f"({'; '.join(map(_phrase, steps))})"


def _shown(field: object) -> str:
    """Return a field as one line. Text is escaped, and quoted unless it is one word."""
    if not isinstance(field, bytes | str):
        return str(field)
    data = field if isinstance(field, bytes) else field.encode()
    text = data[:SHOWN_BYTES_MAX].decode(errors="backslashreplace")
    text = "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text)
    if not text or " " in text:
        text = f'"{text}"'
    return text if len(data) <= SHOWN_BYTES_MAX else f"{text}... ({len(data):,} bytes)"

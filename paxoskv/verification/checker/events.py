"""One line of a history: an event, as Jepsen names them, and its form in JSON.

    {"process": 3, "type": "invoke", "f": "put", "key": "a", "value": "17", "time": 123456789}

    f        value at the invocation    value at the completion
    put      the value written          null, or the same again
    get      null                       at ok the value read, null if the key is absent; else null
    delete   null                       null
    cas      [expected, new]            null, or the same again; expected is null for "the key is absent"
    append   the text appended          null, or the same again
    incr     the number added           at ok the number that the key holds now; else null, or the same again
    txn      see below                  at ok what it was answered; else null, or the same again

type: `invoke`, then `ok`, `fail` (surely did not happen) or `info` (unknown). A `fail` of a cas without an `error`
says that the comparison failed, which is an observation; with an `error` it says that the cas was never executed.
Numbers stand in quotes, like all values. The key of a txn is null, since it names its keys itself.
time: nanoseconds of one clock. An event may carry `revision` and `slot`; other fields are ignored.
Keys and values are text; bytes that are not UTF-8 stand as `key_base64` and `value_base64` instead.

The value of a transaction:

    at the invocation   {"if": [["a", "1"], ["b", null]], "then": [["get", "a"], ["put", "b", "2"]], "else": []}
    at ok               {"succeeded": true, "results": ["1", null]}

Each pair of `if` names a key and what it has to hold, null for "it is absent". Steps are get, delete, put with a
value, append with a text and incr with a number in quotes. A result is what a get read or the number that an incr
left, null for the others. All happens at one moment: if every pair holds the steps of `then`, otherwise of `else`.
"""

from __future__ import annotations

import base64
import binascii
import json
import sys
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

INVOKE = "invoke"
OK = "ok"
FAIL = "fail"
INFO = "info"
TYPES = (INVOKE, OK, FAIL, INFO)

PUT = "put"
GET = "get"
DELETE = "delete"
CAS = "cas"
APPEND = "append"
INCR = "incr"
TXN = "txn"
FUNCTIONS = (PUT, GET, DELETE, CAS, APPEND, INCR, TXN)

NO_KEY = b""
"""The placeholder for the key of a transaction."""

_LINE_SHOWN_MAX = 80

_ARGUMENTS = {GET: 1, DELETE: 1, PUT: 2, APPEND: 2, INCR: 2}
_INVOKED, _TOLD = {"if", "then", "else"}, {"succeeded", "results"}

Text = Callable[[Any], bytes | None]
"""Reads a text from JSON. Raises: ValueError."""


class HistoryError(ValueError):
    """The history is malformed. line: counted from 1, or 0 if the history was not read from a file."""

    def __init__(self, message: str, line: int) -> None:
        super().__init__(f"line {line}: {message}" if line else message)
        self.line = line


class BadEvent(HistoryError):
    """A line is not a valid event: it is not JSON, or a field is missing or has the wrong shape."""


class BadOrder(HistoryError):
    """An event contradicts earlier ones: two open operations, a completion without invocation, or time going back."""


class Step(NamedTuple):
    """One operation within a transaction. value: None for get and delete."""

    f: str
    key: bytes
    value: bytes | None = None


class Txn(NamedTuple):
    """The request of a transaction."""

    compares: tuple[tuple[bytes, bytes | None], ...]
    then: tuple[Step, ...]
    otherwise: tuple[Step, ...] = ()

    @property
    def keys(self) -> list[bytes]:
        """Every key that it may read or change, sorted."""
        steps = (*self.then, *self.otherwise)
        return sorted({*(key for key, _ in self.compares), *(step.key for step in steps)})


class TxnOutcome(NamedTuple):
    """The answer to a transaction."""

    succeeded: bool
    results: tuple[bytes | None, ...]


Value = bytes | tuple[bytes | None, bytes] | Txn | TxnOutcome | None
"""The value of an event, its shape as in the table above; the pair belongs to cas."""


class Event(NamedTuple):
    """The invocation or completion of an operation. value, error, revision, slot: None if absent."""

    process: int
    type: str
    f: str
    key: bytes
    value: Value
    time_ns: int
    revision: int | None = None
    slot: int | None = None
    error: str | None = None


def parse_event(line: bytes, number: int) -> Event:
    """Return the event on line `number`. Raises: BadEvent."""
    try:
        fields = json.loads(line)
    except (ValueError, RecursionError) as error:
        reason = str(error) if isinstance(error, ValueError) else "nested too deeply"
        message = f"invalid JSON ({reason}), is the file cut off or damaged? It holds {_shown(line)}"
        raise BadEvent(message, number) from None
    if not isinstance(fields, dict):
        raise BadEvent(f"an event is a JSON object, not {_shown(line)}", number)
    try:
        return _event(fields)
    except ValueError as error:
        raise BadEvent(f"{error}, in {_shown(line)}", number) from None


def event_line(event: Event) -> str:
    """Return the event as one line of JSON, including the newline. `parse_event` reads it back."""
    fields: dict[str, Any] = {"process": event.process, "type": event.type, "f": event.f}
    fields |= text_field("key", event.key if event.f != TXN else None)
    fields |= text_field("value", event.value)
    fields["time"] = event.time_ns
    for name, extra in (("revision", event.revision), ("slot", event.slot), ("error", event.error)):
        if extra is not None:
            fields[name] = extra
    return json.dumps(fields, ensure_ascii=False) + "\n"


def text_field(name: str, value: Value) -> dict[str, Any]:
    """Return `value` as the JSON field `name`, or as `name_base64` if it is not all UTF-8."""
    try:
        return {name: _to_json(value, bytes.decode)}
    except UnicodeDecodeError:
        return {f"{name}_base64": _to_json(value, lambda part: base64.b64encode(part).decode("ascii"))}


def _to_json(value: Value, text: Callable[[bytes], str]) -> object:
    """text: encodes a byte string, and its errors pass through."""
    if isinstance(value, TxnOutcome):
        return {"succeeded": value.succeeded, "results": [_to_json(one, text) for one in value.results]}
    if isinstance(value, Txn):
        compares = [[text(key), _to_json(expected, text)] for key, expected in value.compares]
        then, otherwise = (
            [[f, text(key)] if argument is None else [f, text(key), text(argument)] for f, key, argument in steps]
            for steps in (value.then, value.otherwise)
        )
        return {"if": compares, "then": then, "else": otherwise}
    if isinstance(value, tuple):
        return [_to_json(part, text) for part in value]
    return None if value is None else text(value)


def check_value(f: str, kind: str, value: Value) -> None:
    """Refuse a value that does not have the shape of `f` at an event of type `kind`. Raises: ValueError."""
    if f == GET:
        allowed = kind == OK or value is None
        wanted = "null unless it is the value read, at ok"
    elif f == DELETE:
        allowed, wanted = value is None, "null"
    elif f == TXN:
        shape: type = TxnOutcome if kind == OK else Txn
        allowed, wanted = (
            isinstance(value, shape) or (kind not in (INVOKE, OK) and value is None),
            "a transaction, or at ok its answer",
        )
    elif f == INCR:
        is_number = isinstance(value, bytes) and number_of(value) is not None
        allowed, wanted = is_number or (kind not in (INVOKE, OK) and value is None), "a number in quotes"
    else:
        shape, wanted = (tuple, "[expected, new]") if f == CAS else (bytes, "a text")
        allowed = isinstance(value, shape) or (kind != INVOKE and value is None)
    if not allowed or (f == GET and isinstance(value, tuple)) or (f == CAS and isinstance(value, Txn | TxnOutcome)):
        raise ValueError(f"the value of a {f} at {kind} must be {wanted}")


def _event(fields: dict[str, Any]) -> Event:
    f, kind = _choice(fields, "f", FUNCTIONS), _choice(fields, "type", TYPES)
    key = _bytes_field(fields, "key")
    if f == TXN and key is None:
        key = NO_KEY
    if not isinstance(key, bytes) or (f == TXN and key):
        raise ValueError("the key of a txn is null" if f == TXN else "key is missing or is not a string")
    value = _bytes_field(fields, "value") if f != TXN else _txn_value(fields, kind)
    check_value(f, kind, value)
    process, time_ns = _number(fields, "process"), _number(fields, "time")
    if process is None or time_ns is None:
        raise ValueError(f"{'process' if process is None else 'time'} is missing")
    error = fields.get("error")
    shown = error if error is None or isinstance(error, str) else json.dumps(error)
    return Event(process, kind, f, key, value, time_ns, _number(fields, "revision"), _number(fields, "slot"), shown)


def _choice(fields: dict[str, Any], name: str, choices: tuple[str, ...]) -> str:
    chosen = fields.get(name)
    if chosen not in choices:
        raise ValueError(f"{name} is one of {', '.join(choices)}, not {chosen!r:.40}")
    return str(chosen)


def _number(fields: dict[str, Any], name: str) -> int | None:
    number = fields.get(name)
    if number is not None and (type(number) is not int or number < 0):
        raise ValueError(f"{name} is a whole number from 0, not {number!r:.40}")
    if name == "time" and number is not None and number > sys.float_info.max:  # Reports divide it.
        raise ValueError("time is too large for a number of nanoseconds")
    return number


def _bytes_field(fields: dict[str, Any], name: str) -> Value:
    """Return the field `name` or `name_base64` as bytes, a pair for an array of two, None for null or no field."""
    plain, coded = fields.get(name), fields.get(f"{name}_base64")
    if plain is not None and coded is not None:
        raise ValueError(f"{name} and {name}_base64 exclude each other")
    raw = plain if coded is None else coded
    if not isinstance(raw, list):
        return _blob(name, raw, coded is not None)
    new = _blob(name, raw[-1], coded is not None) if len(raw) == 2 else None
    if new is None:
        raise ValueError(f"{name} is an array of {len(raw)}: a cas needs [expected, new], where new is a string")
    return _blob(name, raw[0], coded is not None), new


def _txn_value(fields: dict[str, Any], kind: str) -> Txn | TxnOutcome | None:
    """Return the field `value` or `value_base64` of a transaction."""
    plain, coded = fields.get("value"), fields.get("value_base64")
    raw = plain if coded is None else coded
    if raw is None:
        return None
    parse = parse_told if kind == OK else parse_txn
    return parse(raw, lambda part: _blob("value", part, coded is not None))


def _blob(name: str, raw: Any, is_base64: bool) -> bytes | None:
    if raw is None:
        return None
    if not isinstance(raw, str):
        raise ValueError(f"{name} holds {raw!r:.40}: keys and values must be strings, so put numbers in quotes")
    try:
        return base64.b64decode(raw, validate=True) if is_base64 else raw.encode()
    except (binascii.Error, UnicodeEncodeError) as error:
        raise ValueError(f"{name} is no {'base64' if is_base64 else 'valid text'}: {error}") from None


def _shown(line: bytes) -> str:
    text = line.decode(errors="backslashreplace").strip()
    return repr(text if len(text) <= _LINE_SHOWN_MAX else text[:_LINE_SHOWN_MAX] + "...")


# Transactions in histories: what they compare and do, what they were answered, and their form in JSON


def number_of(value: bytes | None) -> int | None:
    """Return the number that a value represents in canonical decimal form, or None. An absent key is 0."""
    if value is None:
        return 0
    try:
        number = int(value)
    except ValueError:
        return None
    return number if str(number).encode() == value else None


def execute(txn: Txn, held: Mapping[bytes, bytes | None]) -> tuple[dict[bytes, bytes | None], TxnOutcome] | None:
    """Return what the keys hold after a transaction, and its answer; None if it would be refused."""
    after = dict(held)
    succeeded = all(held.get(key) == expected for key, expected in txn.compares)
    results: list[bytes | None] = []
    for f, key, value in txn.then if succeeded else txn.otherwise:
        result: bytes | None = None
        if f == GET:
            result = after.get(key)
        elif f == INCR:
            number, delta = number_of(after.get(key)), number_of(value)
            if number is None or delta is None:
                return None
            result = after[key] = str(number + delta).encode()
        else:
            after[key] = value if f != APPEND else (after.get(key) or b"") + (value or b"")
        results.append(result)
    return after, TxnOutcome(succeeded, tuple(results))


def parse_txn(raw: Any, text: Text) -> Txn:
    """Parse the request of a transaction. Raises: ValueError."""
    if not isinstance(raw, dict) or set(raw) - _INVOKED or "then" not in raw:
        raise ValueError(f'the value of a txn is {{"if": ..., "then": ..., "else": ...}}, not {raw!r:.60}')
    compares = tuple(_compare(pair, text) for pair in _array(raw.get("if", [])))
    then, otherwise = (tuple(_step(step, text) for step in _array(raw.get(name, []))) for name in ("then", "else"))
    txn = Txn(compares, then, otherwise)
    if not txn.keys:
        raise ValueError("a txn names at least one key")
    return txn


def parse_told(raw: Any, text: Text) -> TxnOutcome:
    """Parse the answer to a transaction. Raises: ValueError."""
    if not isinstance(raw, dict) or set(raw) != _TOLD or not isinstance(raw["succeeded"], bool):
        raise ValueError(f'the value of a txn at ok is {{"succeeded": ..., "results": ...}}, not {raw!r:.60}')
    return TxnOutcome(raw["succeeded"], tuple(text(one) for one in _array(raw["results"])))


def _array(raw: Any) -> list[Any]:
    if not isinstance(raw, list):
        raise ValueError(f"a txn is made of arrays, not of {raw!r:.60}")
    return raw


def _compare(raw: Any, text: Text) -> tuple[bytes, bytes | None]:
    if len(_array(raw)) != 2:
        raise ValueError(f"a compare of a txn is [key, value], not {raw!r:.60}")
    return _key(raw[0], text), text(raw[1])


def _step(raw: Any, text: Text) -> Step:
    f, *rest = _array(raw) or [None]
    if not isinstance(f, str) or f not in _ARGUMENTS or len(rest) != _ARGUMENTS[f]:
        raise ValueError(f"a step of a txn is get, delete, put, append or incr with a key and its value: {raw!r:.60}")
    step = Step(f, _key(rest[0], text), text(rest[1]) if len(rest) > 1 else None)
    if len(rest) > 1 and (step.value is None or (f == INCR and number_of(step.value) is None)):
        raise ValueError(f"the value of a {f} is {'a number in quotes' if f == INCR else 'a text'}, not {raw!r:.60}")
    return step


def _key(raw: Any, text: Text) -> bytes:
    key = text(raw)
    if key is None:
        raise ValueError("a key must be a string, not null")
    return key

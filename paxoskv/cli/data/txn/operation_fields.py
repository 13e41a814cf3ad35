"""The fields of operations and comparisons, and the `Plan` that is built from them.

A field is bytes, a number or a flag. Keys are selected by `key`, by `prefix`, or by `start` and `end`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple, get_args, get_type_hints

from paxoskv.client import ops
from paxoskv.errors import BadRequest
from paxoskv.internal.advice import advice
from paxoskv.net.protocol import prefix_end


@dataclass(frozen=True, slots=True)
class TxnStep:
    """One operation. op: its name. plan: of a nested transaction, else None. prefix: of its keys, if it has one."""

    op: str
    operation: ops.Operation[Any]
    plan: Plan | None = None
    prefix: bytes = b""


@dataclass(slots=True)
class Plan:
    """A transaction. Results are printed in the order of the branch that ran. warnings: for the user."""

    compare: list[ops.Compare] = field(default_factory=list)
    then: list[TxnStep] = field(default_factory=list)
    otherwise: list[TxnStep] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def branch(self, succeeded: bool) -> Sequence[TxnStep]:
        """Return the steps that were carried out."""
        return self.then if succeeded else self.otherwise

    def arguments(self) -> dict[str, Any]:
        """Return the arguments of `txn`, of a client or of a transaction around this one."""
        return {
            "compare": self.compare,
            "then": [step.operation for step in self.then],
            "otherwise": [step.operation for step in self.otherwise],
        }


Fields = Mapping[str, Any]

_SPAN = {"prefix": bytes, "start": bytes, "end": bytes}


class Syntax(NamedTuple):
    """The syntax of an operation.

    make: builds it from its fields. fields: their names and types. unnamed: how many leading fields are positional in
    the text syntax. needed: how many leading fields are required. result: the name of a numeric result.
    """

    make: Callable[..., ops.Operation[Any]]
    fields: dict[str, type]
    unnamed: int
    needed: int
    result: str = "value"


def _delete(**fields: Any) -> ops.Operation[Any]:
    """Return the deletion of a range or of one key. Only the range form can return the previous value."""
    if "key" not in fields:
        if fields.keys().isdisjoint(_SPAN):
            raise BadRequest("name what to delete: a key, a prefix, or start and end")
        is_all = fields.pop("all", False)
        bounds = ["prefix"] if "prefix" in fields else ["start", "end"]
        empty = next((name for name in bounds if fields.get(name, b"") == b""), None)
        if empty and not is_all:  # as from a variable that is not set, or an encoder that omits empty fields
            raise BadRequest(
                f"the {empty} is empty or missing, which sets no bound to the keys that are deleted. If you mean that,"
                ' add --all, or "all": true in JSON'
            )
        return ops.delete_range(**fields, everything=is_all)
    if len(fields) == 1:
        return ops.delete(fields["key"])
    if fields.keys() != {"key", "previous"}:
        raise BadRequest("delete of a single key accepts only the field previous")
    key = fields["key"]
    return ops.delete_range(start=key, end=key + b"\0", previous=fields["previous"])


def _range(count: bool = False, sort_by: Any = None, **others: Any) -> ops.Operation[Any]:
    if sort_by is None:
        return ops.range(count_only=count, **others)
    if count:
        raise BadRequest("a range is sorted or counted, not both; a sorted one reports its total")
    return ops.sorted_range(by=sort_by.decode(errors="replace"), **others)


def _flags(make: Callable[..., object]) -> dict[str, type]:
    """Return the boolean arguments of a function in `ops`, so that a new one needs no change here."""
    return {name: bool for name, hint in get_type_hints(make).items() if hint is bool}


OPERATIONS: dict[str, Syntax] = {
    "put": Syntax(ops.put, {"key": bytes, "value": bytes, "lease": int, "ttl_s": float, **_flags(ops.put)}, 2, 2),
    "get": Syntax(ops.get, {"key": bytes}, 1, 1),
    "delete": Syntax(_delete, {"key": bytes, **_SPAN, "limit": int, "previous": bool, "all": bool}, 1, 0),
    "range": Syntax(_range, {**_SPAN, "limit": int, **_flags(ops.sorted_range), "count": bool, "sort_by": bytes}, 1, 0),
    "incr": Syntax(ops.incr, {"key": bytes, "by": int, "ttl_s": float}, 2, 1),
    "append": Syntax(lambda key, text: ops.append(key, text), {"key": bytes, "text": bytes}, 2, 2, "size_bytes"),
}
"""Every operation that a text or a document may name."""

NUMBERS = {"version": ops.version, "created": ops.created, "modified": ops.modified, "lease": ops.lease}
TARGETS = ("value", *NUMBERS, "absent", "present")
RELATIONS: dict[str | None, ops.Relation] = {relation: relation for relation in get_args(ops.Relation)}


def step(op: str, fields: Fields) -> TxnStep:
    """Return an operation. Raises: BadRequest."""
    form = OPERATIONS[op]
    for name in list(form.fields)[: form.needed]:
        if name not in fields:
            raise BadRequest(f"{op} needs its {name}")
    start = fields.get("start", b"")  # `get KEY --prefix` arrives as an interval
    prefix = fields.get("prefix", start if fields.get("end") == prefix_end(start) else b"")
    return TxnStep(op, form.make(**fields), prefix=prefix)


def compare(target: str, span: Fields, relation: str | None, operand: bytes | int | None) -> ops.Compare:
    """Return a compare. span: key, prefix, or start and end. Raises: BadRequest."""
    where = _where(span)
    if target in ("absent", "present"):
        if relation is not None or operand is not None:
            raise BadRequest(f"{target} takes no relation or operand")
        return ops.absent(where) if target == "absent" else ops.present(where)
    how = RELATIONS.get(relation)
    if how is None or operand is None:
        raise BadRequest(f"{target} needs a relation (=, !=, < or >) and an operand")
    if target == "value":
        if not isinstance(operand, bytes):
            raise BadRequest("a value must be compared with text")
        return ops.value(where, how, operand)
    if not isinstance(operand, int):
        raise BadRequest(f"{target} must be compared with a number")
    return NUMBERS[target](where, how, operand)


def _where(span: Fields) -> bytes | ops.Interval:
    if not span:
        raise BadRequest("a compare needs a key, a prefix, or start and end")
    if "key" not in span:
        return ops.keys(**span)
    if len(span) > 1:
        raise BadRequest("a compare takes only one of: a key, a prefix, or start and end")
    key: bytes = span["key"]
    return key


@contextmanager
def located(place: str) -> Iterator[None]:
    """Prefix the errors of a block with their place in the input."""
    try:
        yield
    except BadRequest as error:
        raise type(error)(advice("{}: {}", place, error)) from None

"""Parses transactions in JSON. The field names are those of the results.

    {"compare": [{"target": "version", "key": "k", "relation": "=", "operand": 0}],
     "then": [{"op": "put", "key": "k", "value": "v"}, {"op": "txn", "compare": [], "then": [], "else": []}],
     "else": [{"op": "get", "key": "k"}]}

A field of bytes may be given as `..._base64` instead. Unknown fields are errors.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import click

from paxoskv.cli.common.options import from_base64
from paxoskv.cli.data.txn import operation_fields
from paxoskv.cli.data.txn.operation_fields import Plan, TxnStep
from paxoskv.client import ops
from paxoskv.errors import BadRequest
from paxoskv.internal.input_hints import json_hint, unique_fields
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv.limits import DEPTH_MAX

_COMPARE = {"key": bytes, "prefix": bytes, "start": bytes, "end": bytes, "target": str, "relation": str}
_KINDS = {bytes: "text", str: "text", int: "a number", float: "a number", bool: "true or false"}


def parse(text: bytes) -> Plan:
    """Return the transaction that a document describes. Raises: BadRequest, with the place in the document."""
    try:
        document = json.loads(text, object_pairs_hook=unique_fields)
    except (ValueError, RecursionError) as error:
        hint = json_hint(error) if isinstance(error, json.JSONDecodeError) else ""
        raise BadRequest(f"the transaction is not valid JSON: {error}{hint}") from None
    return _plan(document, 0)


def _plan(document: Any, depth: int) -> Plan:
    if depth > DEPTH_MAX:
        raise BadRequest(f"more than {DEPTH_MAX} transactions are nested in one another")
    if not isinstance(document, dict) or not document.keys() <= {"compare", "then", "else"}:
        raise BadRequest("a transaction must be an object with compare, then and else")
    plan = Plan()
    for place, item in _items(document, "compare"):
        with operation_fields.located(place):
            plan.compare.append(_compare(item))
    for name, branch in (("then", plan.then), ("else", plan.otherwise)):
        for place, item in _items(document, name):
            with operation_fields.located(place):
                branch.append(_step(item, depth))
    return plan


def _items(document: dict[str, Any], name: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the objects of a list, each with its place. Raises: BadRequest."""
    items = document.get(name, [])
    if not isinstance(items, list) or not all(isinstance(item, dict) for item in items):
        raise BadRequest(f"{name} must be a list of objects")
    for number, item in enumerate(items):
        yield f"{name}[{number}]", item


def _compare(item: dict[str, Any]) -> ops.Compare:
    target = item.get("target")
    if target not in operation_fields.TARGETS:
        raise BadRequest(f"target must be one of {', '.join(operation_fields.TARGETS)}")
    given = _read(item, {**_COMPARE, "operand": int if target in operation_fields.NUMBERS else bytes})
    relation, operand = given.pop("relation", None), given.pop("operand", None)
    return operation_fields.compare(given.pop("target"), given, relation, operand)


def _step(item: dict[str, Any], depth: int) -> TxnStep:
    rest = dict(item)
    op = rest.pop("op", None)
    if op == "txn":
        plan = _plan(rest, depth + 1)
        return TxnStep(op, ops.txn(**plan.arguments()), plan)
    if not isinstance(op, str) or op not in operation_fields.OPERATIONS:
        raise BadRequest(f"op must be one of {', '.join(operation_fields.OPERATIONS)}, txn")
    return operation_fields.step(op, _read(rest, operation_fields.OPERATIONS[op].fields))


def _read(item: dict[str, Any], known: dict[str, type]) -> dict[str, Any]:
    """Return the fields of an object, each of its kind. Raises: BadRequest for one that is not known."""
    given: dict[str, Any] = {}
    for name, value in item.items():
        plain = name.removesuffix("_base64")
        kind = known.get(plain)
        if kind is None or (plain != name and kind is not bytes) or plain in given:
            raise BadRequest(f"field {shown(name)} is unexpected or repeated")
        given[plain] = _value(name, value, kind, plain != name)
    return given


def _value(name: str, value: Any, kind: type, is_base64: bool) -> Any:
    if kind is bytes and isinstance(value, str):
        return _text(value, is_base64)
    if type(value) is kind or (kind is float and type(value) is int):
        return value
    fraction = " without a decimal point" if kind is int and type(value) is float else ""
    raise BadRequest(f"{name} is {_KINDS[kind]}{fraction}, not {'null' if value is None else shown(value)}")


def _text(value: str, is_base64: bool) -> bytes:
    try:
        return from_base64(value) if is_base64 else value.encode()
    except click.UsageError as error:
        raise BadRequest(error.message) from None
    except UnicodeEncodeError as error:
        raise BadRequest(f"{error}: use base64 for binary data") from None

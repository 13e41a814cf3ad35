"""Translates etcdctl's forms of put, get and del into the fields of our operations."""

from __future__ import annotations

from typing import Any

from paxoskv.errors import BadRequest
from paxoskv.net.protocol import prefix_end

_SELECTION = {"prefix": bool, "from_key": bool}
_READING = {"limit": int, "keys_only": bool, "count_only": bool, "order": bytes, "sort_by": bytes}
_WITHOUT_EFFECT = {"consistency": bytes, "print_value_only": bool}
"""A transaction is always linearizable, and its output has one form."""

OPTIONS: dict[str, dict[str, type]] = {
    "put": {"prev_kv": bool, "ignore_lease": bool, "ignore_value": bool},
    "get": {**_SELECTION, **_READING, **_WITHOUT_EFFECT, "rev": int},
    "del": {**_SELECTION, "prev_kv": bool},
}
"""The options that etcdctl has beyond ours, by operation."""

RANGE_END = "range_end"
"""The second argument of get and del."""

_RENAMED = {"prev_kv": "previous", "ignore_lease": "keep_lease", "count_only": "count"}
_UNSUPPORTED = {"ignore_value": "use `paxoskv lease attach`", "rev": "use `paxoskv get --revision`"}
_ORDERS = {b"ascend": False, b"descend": True}
_TARGETS = {b"create": b"created", b"modify": b"modified"}


def translated(op: str, given: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    """Return our operation and its arguments for one of `OPTIONS`. Raises: BadRequest."""
    for name, remedy in _UNSUPPORTED.items():
        if given.pop(name, None):
            raise BadRequest(f"--{name.replace('_', '-')} is not possible in a transaction: {remedy}")
    ours = {_RENAMED.get(name, name): value for name, value in given.items() if name not in _WITHOUT_EFFECT}
    if op == "put":
        return op, ours
    _select(ours)
    if op == "del":
        return "delete", ours
    if ours.keys() <= {"key"}:
        return op, ours
    return "range", _reading(ours)


def _select(ours: dict[str, Any]) -> None:
    """Turn --from-key or a second key into `end`. For etcd, an empty end means one key, and a zero byte no bound."""
    is_from_key, end = ours.pop("from_key", False), ours.pop(RANGE_END, b"")
    if not ours.get("prefix"):
        ours.pop("prefix", None)
    if sum((is_from_key, bool(end), "prefix" in ours or "end" in ours)) > 1:
        raise BadRequest("give only one of a second key, --prefix, --from-key and --end")
    if is_from_key and "key" not in ours:
        raise BadRequest("--from-key needs a key")
    if is_from_key or end:
        ours["end"] = b"" if end == b"\0" else end


def _reading(ours: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments of `range` for a get with options."""
    if "key" not in ours:
        raise BadRequest("get needs its key")
    start = ours["start"] = ours.pop("key")
    ours.setdefault("end", prefix_end(start) if ours.pop("prefix", False) else start + b"\0")
    if order := ours.pop("order", b"").lower():
        if order not in _ORDERS:
            raise BadRequest("--order is ASCEND or DESCEND")
        ours["descending"] = _ORDERS[order]
    if target := ours.pop("sort_by", b"").lower():
        ours["sort_by"] = _TARGETS.get(target, target)
    return ours

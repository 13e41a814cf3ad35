"""The use of the quota as the members report it, what their memory could hold, and the ways out of a full store."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from paxoskv.diagnosis.members import ERROR, WARNING, Problem, answers
from paxoskv.diagnosis.suggested_commands import Row, named, with_restart
from paxoskv.diagnosis.survey import Survey
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.kv.quota_usage import WARNING_SHARE, megabytes

_REMEDIES = {
    "keys": advice(
        "Find the large folders with `paxoskv ls --by-size`, and remove one with `paxoskv delete --prefix FOLDER/`."
    ),
    "leases": advice(
        "Find the user who has most leases with `paxoskv lease list --users`, and stop the program that leaks them."
        " `paxoskv lease revoke ID` ends a lease before it expires."
    ),
    "users": advice("Find unused users and roles with `paxoskv user list` and `paxoskv role list`, and delete them."),
    "sessions": advice(
        "The leader closes sessions to make room. Find the program that opens them with `paxoskv clients list`."
    ),
    "history": advice("The history shrinks by itself. `paxoskv compact REVISION` drops it at once."),
}
"""What frees room, for each part of the store."""
_MB = 1_000_000


def row_of(survey: Survey) -> Row | None:
    """Return the status that tells the use of the quota best: the leader's, or else the most advanced one."""
    rows = [row for row in survey.rows if type(row.get("quota_bytes")) is type(row.get("quota_used_bytes")) is int]
    rows = [row for row in rows if row["quota_bytes"] > 0]
    return max(rows, key=lambda row: (row["node"] == survey.leader, row["applied_slot"] or 0), default=None)


def is_full(survey: Survey) -> bool:
    """Whether writes that add data are refused."""
    row = row_of(survey)
    return row is not None and row.get("quota_exceeded") is True


def is_nearly_full(survey: Survey) -> bool:
    """Whether the use has reached the warning."""
    row = row_of(survey)
    return row is not None and row["quota_used_bytes"] >= WARNING_SHARE * row["quota_bytes"]


def is_mostly_keys(survey: Survey) -> bool:
    """Whether no other part of the store is known to be larger than its keys."""
    return _largest(_parts(row_of(survey) or {})) == "keys"


def quota_use(survey: Survey) -> str | None:
    """Return how much of the quota is used, or None if no node reports it."""
    row = row_of(survey)
    if row is None:
        return None
    if short := _short_of_memory(row):
        return f"{named(short).capitalize()} ran short of memory: writes that add data are refused"
    used, quota = row["quota_used_bytes"], row["quota_bytes"]
    use = f"{100 * used // quota} % of the quota is used ({megabytes(used)} of {megabytes(quota)})"
    if is_full(survey):
        return f"{use}: writes that add data are refused"
    return f"{use}: the store is nearly full" if is_nearly_full(survey) else use


def capacities(survey: Survey) -> dict[int, int | None]:
    """Return the largest quota that each voter's memory holds, or None for a voter that does not report it."""
    reported = {row["node"]: row.get("quota_safe_bytes") for row in survey.rows}
    voters = [member.node for member in survey.voters]
    return {node: size if type(size := reported.get(node)) is int else None for node in voters}


def doubts(survey: Survey, quota_bytes: int) -> Iterator[str]:
    """Yield a sentence for each voter whose memory may not hold a quota."""
    for node, safe_bytes in capacities(survey).items():
        if safe_bytes is None:
            yield f"Node {node} does not report its memory, so check that it holds a quota of {megabytes(quota_bytes)}"
        elif safe_bytes < quota_bytes:
            yield (
                f"The memory of node {node} holds a quota of {megabytes(safe_bytes)}, and not {megabytes(quota_bytes)}"
            )


def problems(survey: Survey) -> Iterator[Problem]:
    """Yield a store that is nearly full, and voters that are too small for a quota that an operator has set."""
    row = row_of(survey)
    if row is None:
        return
    if short := _short_of_memory(row):
        step = f"The memory of {named(short)} may have gaps, as after a large delete, which a restart closes"
        remedy = advice("{} {}", with_restart(survey, short, step), _less_data(row))
        yield Problem(ERROR, str(quota_use(survey)), remedy, tuple(short))
    elif is_nearly_full(survey):
        remedy = advice("{} {}", _less_data(row), _more_room(survey, row["quota_bytes"]))
        yield Problem(ERROR if is_full(survey) else WARNING, str(quota_use(survey)), remedy)
    set_bytes = reported if type(reported := row.get("quota_set_bytes")) is int else row["quota_bytes"]
    small = {node: size for node, size in capacities(survey).items() if size is not None and size < set_bytes}
    if small and row.get("quota_is_set") is True:
        what = f"The quota of {megabytes(set_bytes)} is more than the memory of {named(small)} holds"
        enlarge = with_restart(survey, small, f"Or give {named(small)} more memory")
        remedy = advice("Lower it with `{}`. {}", _set_quota(min(small.values())), enlarge)
        yield Problem(WARNING, what, remedy, tuple(small))


def _parts(row: Row) -> dict[str, int]:
    """Return the size of each part of the store, as far as the node reports it."""
    reported = row.get("quota_parts")
    sizes = reported if isinstance(reported, Mapping) else {}
    return {part: sizes[part] for part in _REMEDIES if type(sizes.get(part)) is int}


def _largest(parts: Mapping[str, int]) -> str:
    return max(parts, key=parts.__getitem__, default="keys")


def _less_data(row: Row) -> str:
    """Return what takes the room, and how to shrink the largest part."""
    parts = _parts(row)
    sizes = ", ".join(f"{megabytes(size_bytes)} of {part}" for part, size_bytes in parts.items())
    return advice("{}{}", f"The store holds {sizes}. " if parts else "", _REMEDIES[_largest(parts)])


def _set_quota(quota_bytes: int) -> str:
    return command_line("paxoskv limit set quota_bytes", f"{quota_bytes // _MB}MB")


def _more_room(survey: Survey, quota_bytes: int) -> str:
    """Return how the quota can grow: by a command if the memory is there, and otherwise by restarts."""
    sizes = capacities(survey)
    known = {node: size for node, size in sizes.items() if size is not None}
    small = [node for node, size in known.items() if size * WARNING_SHARE < quota_bytes]
    has_older = any(answers(row) and sizes.get(row["node"], 0) is None for row in survey.rows)  # it lacks the command
    if small or has_older or not known:
        nodes = small or list(sizes) or [row["node"] for row in survey.rows if row["node"]]
        what = "more memory" if small else "more memory or a higher quota_bytes"
        return advice(
            "A higher quota needs more memory. {}", with_restart(survey, nodes, f"Give {named(nodes)} {what}")
        )
    command = _set_quota(min(2 * quota_bytes, *known.values()))
    unknown = [node for node in sizes if node not in known]
    caveat = f" Check first that {named(unknown)} will have the memory for it." if unknown else ""
    return advice("Or raise the quota, which needs no restart: `{}`.{}", command, caveat)


def _short_of_memory(row: Row) -> list[int]:
    nodes = row.get("short_of_memory")
    return [node for node in nodes if type(node) is int] if isinstance(nodes, (list, tuple)) else []

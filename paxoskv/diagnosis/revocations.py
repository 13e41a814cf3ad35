"""Warns if the nodes disagree on the revoked keys. A thief needs only one node that admits the key."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct, ValidationError, convert

from paxoskv.diagnosis.members import WARNING, Problem, answers
from paxoskv.diagnosis.suggested_commands import Row, named
from paxoskv.diagnosis.survey import Survey
from paxoskv.internal.untrusted_input import prose


class _List(Struct):
    """A node's list of revoked keys, as its status describes it."""

    count: int
    digest: str
    problem: str = ""


def problems(survey: Survey) -> Iterator[Problem]:
    """Yield the nodes that lack a list while others have one, whose lists differ, or whose file is unusable."""
    rows = {row["node"]: row for row in survey.rows if answers(row) and type(row["node"]) is int}
    lists = {node: found for node, row in rows.items() if (found := _list_in(row))}
    if lists and (without := [node for node in rows if node not in lists]):
        remedy = "Copy the list there, set tls_revoked_keys, and restart."
        yield Problem(WARNING, f"There is no list of revoked keys on {named(without)}", remedy, tuple(without))
    groups: dict[str, list[int]] = {}
    for node, one in lists.items():
        groups.setdefault(one.digest, []).append(node)
        if one.problem:
            what = f"Node {node} would not start again with its list of revoked keys"
            yield Problem(WARNING, what, f"The node says: {prose(one.problem)}.", (node,))
    if len(groups) > 1:
        sizes = "; ".join(f"a list of {lists[nodes[0]].count} on {named(nodes)}" for nodes in groups.values())
        remedy = "Copy the complete list to every node: no restart is needed."
        yield Problem(WARNING, f"The lists of revoked keys differ: {sizes}", remedy, tuple(lists))


def _list_in(row: Row) -> _List | None:
    try:
        return convert(row.get("revoked_keys"), _List)
    except ValidationError:
        return None

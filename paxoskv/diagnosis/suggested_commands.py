"""The commands that remedies name, and the rule that no remedy advises a restart that would cost the quorum."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import PurePath
from typing import Any, Literal

from paxoskv.diagnosis.survey import Survey
from paxoskv.internal.advice import advice
from paxoskv.internal.command_lines import command_line
from paxoskv.internal.launch_method import SERVE, SYSTEMD

Row = Mapping[str, Any]

_PATH_CHARS_MAX = 4096
"""No system has a longer path, but a status is untrusted input."""


def named(nodes: Iterable[int]) -> str:
    """Return "node 1" or "nodes 1, 2"."""
    numbers = list(map(str, nodes))
    return f"{'node' if len(numbers) == 1 else 'nodes'} {', '.join(numbers)}"


def local(survey: Survey, verb: str, row: Row) -> str | None:
    """Return the command for a node of a local cluster, or None for any other node."""
    directory = str(PurePath(row["log"]).parent) if "log" in row else _reported(survey, row, "cluster_dir", "")
    return command_line("paxoskv cluster", verb, row["node"] or "N", dir=directory) if directory else None


def how_to(survey: Survey, verb: Literal["start", "stop", "restart"], row: Row) -> str:
    """Return how to start or stop a node, in the way in which it was started. The text follows a colon."""
    if start := local(survey, "start", row):
        kill = local(survey, "kill", row)
        return {"start": f"`{start}`", "stop": f"`{kill}`", "restart": f"`{kill} && {start}`"}[verb]
    starter = _reported(survey, row, "started_by", SYSTEMD)  # A node that is down does not report it.
    if starter == SYSTEMD:
        unit = f"paxoskv@{row['node'] or 'N'}"
        return f"`{command_line('systemctl', verb, unit)}`"
    if starter == SERVE:
        return f"it {verb}s with the replica of your application that calls `paxoskv.serve`"
    return "use the service, container or program that runs its `paxoskv node`"


def _reported(survey: Survey, row: Row, field: str, default: str) -> str:
    """Return a field of a node's status. A silent node is taken to be like the others, and has "" if they differ."""
    rows = [row] if row["role"] is not None else [other for other in survey.rows if other["role"] is not None]
    values = {str(one.get(field, default))[:_PATH_CHARS_MAX] for one in rows}
    return values.pop() if len(values) == 1 else ""


def probe(address: str | None) -> str:
    """Return the command that tries whether a port can be reached."""
    host, _, port = (address or "HOST:PORT").rpartition(":")
    return command_line("nc -vz", host.strip("[]"), port)


def with_restart(survey: Survey, nodes: Iterable[int], step: str) -> str:
    """Return the advice for a step that ends with a restart of each of these nodes. step: a sentence without its stop.

    It names a command for only one node. What is safe after that restart is for the next survey to say.
    """
    nodes = sorted(nodes, key=lambda node: (not _is_spare(survey, node), node == survey.leader, node))
    first = nodes[0]
    if _is_spare(survey, first):
        row = next((row for row in survey.rows if row["node"] == first), {"node": first, "role": None})
        again = advice("Run `paxoskv doctor` again before you restart another.")  # other problems may name other nodes
        return advice("{}. Node {} can be restarted now: {}. {}", step, first, how_to(survey, "restart", row), again)
    if _could_spare_one(survey):
        missing = _missing(survey)
        repair = f"bring back {named(missing)}" if missing else "resolve the other problems"
        return advice(
            "First {}, because a restart of {} would stop the cluster now. Then run"
            " `paxoskv doctor` again for this step: {}.",
            repair,
            named(nodes),
            step[0].lower() + step[1:],
        )
    return advice(
        "{}. That needs a restart, and this cluster stops while any voter is down. To avoid that, first add voters"
        " until there are three: `paxoskv member add HOST:PORT`.",
        step,
    )


def _is_spare(survey: Survey, node: int) -> bool:
    """Whether the cluster goes on without a node."""
    if not survey.serves:
        return False
    if survey.members and (node not in {member.node for member in survey.voters} or node in _missing(survey)):
        return True
    tolerance = survey.failure_tolerance
    return survey.able > survey.needed if tolerance is None else tolerance > 0


def _could_spare_one(survey: Survey) -> bool:
    """Whether the cluster would survive a restart if all its members were well."""
    most = survey.failure_tolerance_max
    return len(survey.rows) > survey.needed if most is None else most > 0


def _missing(survey: Survey) -> list[int]:
    """Return the voters that the quorum does not count on."""
    return [member.node for member in survey.voters if not survey.reaches(member) or member.node in survey.disabled]

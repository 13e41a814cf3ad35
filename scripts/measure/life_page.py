"""The page of a long run: disk, memory and throughput over time."""

from __future__ import annotations

from collections.abc import Sequence

from paxoskv.proof.report.document import Chart, Legend, Plot, Report, Section, Span
from paxoskv.proof.report.viewer import render
from scripts.measure.life import KEYS, VALUE_BYTES, Life

POINTS_MAX = 1_000
VERDICTS = {True: "Flat", False: "Not flat", None: "Too little written to tell"}
COLOURS = {1: "blue", 2: "teal", 3: "amber"}

Course = Sequence[tuple[float, float]]


def page(life: Life) -> str:
    """Return the page."""
    figures = life.document()
    title, passed = "Under way", None
    subtitle = f"{life.minutes:g} minutes of overwrites by {life.clients} clients, {KEYS:,} keys of {VALUE_BYTES} bytes"
    facts = {
        "peak MB on disk, by node": " / ".join(f"{mb:.0f}" for mb in figures["disk_mb_max"]),
        "peak MB of memory": " / ".join(f"{mb:.0f}" for mb in figures["memory_mb_max"]),
        "times kill -9": str(figures["kills"]),
        "slowest restart": f"{figures['slowest_restart_s']:.2f} s",
    }
    if life.load:
        title, passed = VERDICTS[figures["flat"]], figures["flat"]
        facts["puts"] = f"{figures['ops']:,}"
        facts["errors"] = str(figures["errors"])
        facts["longest wait of a client"] = f"{figures['max_ms'] / 1000:.2f} s"
    legend = Legend({colour: f"node {node}" for node, colour in COLOURS.items()})
    return render(Report(title, subtitle, passed, facts, [Section("What happened", [legend, _chart(life)])]))


def _chart(life: Life) -> Chart:
    kills = [Span(one.at_s, one.at_s, COLOURS[one.node], f"node {one.node}") for one in life.restarts]
    plots = [
        Plot(title, {COLOURS[node]: _thinned(course) for node, course in enumerate(life.rows()[name], 1)})
        for name, title in (("disk", "Disk, MB"), ("memory", "Memory, MB"))
    ]
    plots.append(Plot("Puts per second", {"green": _thinned([(one.at_s, one.puts_per_s) for one in life.samples])}))
    return Chart(max((one.at_s for one in life.samples), default=0.0), {"kill -9": kills}, plots)


def _thinned(course: Course) -> Course:
    """Return at most POINTS_MAX points: the highest of each stretch, so that no peak is lost."""
    stretch = -(-len(course) // POINTS_MAX) or 1
    pieces = [course[begin : begin + stretch] for begin in range(0, len(course), stretch)]
    return [max(piece, key=lambda point: point[1]) for piece in pieces]

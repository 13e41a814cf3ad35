"""The report of a run as a page."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from paxoskv.proof.checker.page import counterexample_section
from paxoskv.proof.report.document import Chart, Legend, Plot, Point, Report, Section, Span, Table, Text
from paxoskv.proof.report.viewer import render
from paxoskv.proof.verifier.evidence import Evidence
from paxoskv.proof.verifier.report.figures import Figures
from paxoskv.proof.verifier.report.text import by_reason, faults_text, settings_text, verdict_lines
from paxoskv.proof.verifier.verdict import Verdict

_LANES = {"nodes": ("node faults", "amber"), "links": ("link faults", "violet"), "workers": ("worker faults", "amber")}
_STATES = {
    "leader": "blue solid",
    "follower": "blue wash",
    "candidate": "amber solid",
    "sick": "red solid pale",
    "silent": "grey dashed pale",
}
_LEGEND = {
    "amber": "fault of a process",
    "violet": "fault of links",
    "violet wash": "injecting or healing",
    **{style: state for state, style in _STATES.items()},
    _STATES["sick"]: "reports that it is unhealthy",
    _STATES["silent"]: "does not answer",
    "teal": "succeeded",
    "red": "failed or unknown",
    "blue": "median",
    "grey": "99th percentile",
}


def page_of(evidence: Evidence, verdict: Verdict, figures: Figures, repeat: str) -> str:
    """Return the page. repeat: the command line that repeats the run."""
    title = f"paxoskv verify: {'passed' if verdict.passed else 'failed'}"
    subtitle = f"{evidence.nodes} real nodes, {evidence.clients} clients, {faults_text(evidence)}, seed {evidence.seed}"
    facts = {
        "operations": f"{len(evidence.operations):,}",
        "succeeded": f"{figures.ok / figures.seconds:,.0f}/s",
        "failed": f"{figures.failed:,}",
        "of unknown outcome": f"{figures.unknown:,}",
        "median latency": f"{figures.p50_ms:.1f} ms",
        "99th percentile": f"{figures.p99_ms:.0f} ms",
        "longest gap": f"{figures.gap_s_max:.1f} s",
        "leaderships": str(figures.leaderships),
    }
    return render(Report(title, subtitle, verdict.passed, facts, list(_sections(evidence, verdict, figures, repeat))))


def _sections(evidence: Evidence, verdict: Verdict, figures: Figures, repeat: str) -> Iterator[Section]:
    checks = [
        Text(f"✓ {text}") if passed else Text(f"✗ {text}", "red strong")
        for passed, text in verdict_lines(evidence, verdict)
    ]
    yield Section("Verdicts", checks + [Text(line, "red") for line in verdict.complaints()])
    if verdict.history.counterexample is not None:
        yield counterexample_section(verdict.history.counterexample)
    yield Section("What happened", [Legend(_LEGEND), _chart(figures)], f"figures per {figures.bucket_s:.2g} s")
    yield Section("Faults", [_costs(figures)], "a gap is a time in which no operation succeeded")
    yield Section(f"All {len(figures.bands)} faults, one by one", [_injections(figures)], is_folded=True)
    if evidence.not_run:
        rows = [(reason, ", ".join(names)) for reason, names in by_reason(evidence.not_run).items()]
        yield Section("Not run", [Table(("Reason", "Faults"), rows)])
    yield Section("What the links did", [_links(evidence)])
    settings = Text(f"The seed also chooses the nodes' settings: {settings_text(evidence)}.")
    yield Section("Repeat this run", [Text(repeat, "code"), settings])


def _chart(figures: Figures) -> Chart:
    lanes: dict[str, list[Span]] = {name: [] for name, _ in _LANES.values()}
    for band in figures.bands:
        name, colour = _LANES[band.lane]
        tooltip = f"{band.fault}: {band.hit}, {band.from_s:.1f} s"
        lanes[name].append(Span(band.stood_s, band.healing_s, colour, tooltip))
        lanes[name].append(Span(band.from_s, band.to_s, f"{colour} wash", tooltip, band.fault))
    for node, state, from_s, to_s in figures.phases:
        span = Span(from_s, to_s, _STATES[state], f"node {node}: {state}, {from_s:.1f} s")
        lanes.setdefault(f"node {node}", []).append(span)
    # A few errors would be invisible in the plot, beside thousands of successes.
    lanes["errors"] = [
        Span(one.at_s, one.at_s + figures.bucket_s, "red", f"{one.errors_per_s:.3g} per second")
        for one in figures.buckets
        if one.errors_per_s
    ]

    def points(field: str) -> list[Point]:
        return [(bucket.at_s, getattr(bucket, field)) for bucket in figures.buckets]

    rates = Plot("Operations per second", {"red": points("errors_per_s"), "teal": points("ok_per_s")})
    latencies = Plot("Latency, ms", {"grey": points("p99_ms"), "blue": points("p50_ms")}, is_logarithmic=True)
    return Chart(figures.seconds, lanes, [rates, latencies])


def _costs(figures: Figures) -> Table:
    rows = [
        (one.fault, str(one.times), f"{one.gap_s_max:.2f} s", one.description, one.pitfall) for one in figures.costs
    ]
    return Table(("Fault", "Times", "Longest gap", "Description", "Rules"), rows, ("Times", "Longest gap"))


def _injections(figures: Figures) -> Table:
    rows = [
        (f"{band.from_s:.1f} s", band.fault, band.hit, f"{band.healing_s - band.stood_s:.1f} s", f"{band.gap_s:.2f} s")
        for band in sorted(figures.bands, key=lambda band: band.from_s)
    ]
    return Table(("At", "Fault", "Target", "Duration", "Longest gap"), rows, ("At", "Duration", "Longest gap"))


def _links(evidence: Evidence) -> Table:
    between: Counter[str] = Counter()
    clients: Counter[str] = Counter()
    for direction, counts in evidence.links.items():
        (clients if "c" in direction else between).update(counts)
    rows = [
        ("all" if what == "frames" else what, f"{between[what]:,}", f"{clients[what]:,}")
        for what in ("frames", "dropped", "delayed", "duplicated", "reordered", "corrupted", "resets")
    ]
    heads = ("Frames", "between nodes", "with clients")
    return Table(heads, rows, heads[1:])

"""The report of a run: figures computed from the evidence, shown as terminal text, an HTML page or JSON."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path
from typing import Any, NamedTuple

from paxoskv.verification.checker import Operation
from paxoskv.verification.checker.html_report import counterexample_section
from paxoskv.verification.checker.revision_order import UNDECIDED
from paxoskv.verification.report.document import Chart, Legend, Plot, Point, Report, Section, Span, Table, Text
from paxoskv.verification.report.viewer import render
from paxoskv.verification.verifier.cluster_under_test import Sample
from paxoskv.verification.verifier.faults import FAULTS
from paxoskv.verification.verifier.verdict import Evidence, Verdict

BUCKETS_MAX = 240
BUCKET_S_MIN = 0.25
_NS = 1_000_000_000

COMPLAINTS_MAX = 10
_WIDTH = 110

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


class Bucket(NamedTuple):
    """One interval of the run. p50_ms, p99_ms: None if nothing succeeded in it. errors: failed or unknown."""

    at_s: float
    ok_per_s: float
    errors_per_s: float
    p50_ms: float | None
    p99_ms: float | None


class Phase(NamedTuple):
    """A period in which a node was in one state."""

    node: int
    state: str
    from_s: float
    to_s: float


class Band(NamedTuple):
    """An injected fault on the timeline. It was in effect from `stood_s` to `healing_s`."""

    fault: str
    lane: str
    hit: str
    from_s: float
    stood_s: float
    healing_s: float
    to_s: float
    gap_s: float


class Cost(NamedTuple):
    """One kind of fault: how often it was injected, and the longest time without a success until it was healed."""

    fault: str
    description: str
    rule_codes: str
    times: int
    gap_s_max: float


@dataclass(frozen=True, slots=True)
class Figures:
    """All times are seconds since the clients started.

    failed: operations that certainly did not happen, not counting failed comparisons.
    """

    seconds: float
    bucket_s: float
    ok: int
    failed: int
    unknown: int
    p50_ms: float
    p99_ms: float
    gap_s_max: float
    leaderships: int
    buckets: tuple[Bucket, ...]
    phases: tuple[Phase, ...]
    bands: tuple[Band, ...]
    costs: tuple[Cost, ...]


def figures_of(evidence: Evidence) -> Figures:
    """Return the figures of a run in which at least one operation was begun."""
    operations = evidence.operations
    begin_ns = operations[0].invoked_ns
    end_ns = max(op.completed_ns or op.invoked_ns for op in operations)
    seconds = (end_ns - begin_ns) / _NS
    bucket_s = max(BUCKET_S_MIN, seconds / BUCKETS_MAX)
    successes = sorted(op.completed_ns for op in operations if _succeeded(op) and op.completed_ns is not None)
    latencies = sorted(_latency_ms(op) for op in operations if _succeeded(op))
    bands = tuple(_bands(evidence, begin_ns, [begin_ns, *successes, end_ns]))
    return Figures(
        seconds=seconds,
        bucket_s=bucket_s,
        ok=len(successes),
        failed=sum(op.outcome == "fail" and not _succeeded(op) for op in operations),
        unknown=sum(op.outcome == "info" for op in operations),
        p50_ms=percentile(latencies, 50) or 0.0,
        p99_ms=percentile(latencies, 99) or 0.0,
        gap_s_max=longest_gap_ns([begin_ns, *successes, end_ns], begin_ns, end_ns) / _NS,
        leaderships=len({(sample.node, sample.ballot) for sample in evidence.samples if sample.state == "leader"}),
        buckets=tuple(_buckets(operations, begin_ns, seconds, bucket_s)),
        phases=tuple(_phases(evidence.samples, begin_ns, end_ns)),
        bands=bands,
        costs=tuple(_costs(bands)),
    )


def percentile(ordered: Sequence[float], percent: float) -> float | None:
    """Return a percentile of sorted values, or None if there are none."""
    return ordered[min(len(ordered) - 1, int(len(ordered) * percent / 100))] if ordered else None


def longest_gap_ns(times_ns: Sequence[int], from_ns: int, to_ns: int) -> int:
    """Return the longest gap in the sorted `times_ns` that overlaps from..to, including its part outside."""
    first = max(1, bisect_left(times_ns, from_ns))
    last = min(len(times_ns) - 1, bisect_left(times_ns, to_ns))
    return max((times_ns[place] - times_ns[place - 1] for place in range(first, last + 1)), default=0)


def _succeeded(operation: Operation) -> bool:
    """Return whether the cluster answered. A failed comparison is an answer."""
    return operation.outcome == "ok" or (
        operation.f == "cas" and operation.outcome == "fail" and operation.error is None
    )


def _latency_ms(operation: Operation) -> float:
    return ((operation.completed_ns or operation.invoked_ns) - operation.invoked_ns) / 1e6


def _buckets(operations: Sequence[Operation], begin_ns: int, seconds: float, bucket_s: float) -> Iterator[Bucket]:
    count = int(seconds / bucket_s) + 1
    latencies: list[list[float]] = [[] for _ in range(count)]
    errors = [0] * count
    for op in operations:
        if op.completed_ns is not None:
            place = int((op.completed_ns - begin_ns) / _NS / bucket_s)
            if _succeeded(op):
                latencies[place].append(_latency_ms(op))
            else:
                errors[place] += 1
    for place, own in enumerate(latencies):
        own.sort()
        rate, lost = len(own) / bucket_s, errors[place] / bucket_s
        yield Bucket(place * bucket_s, rate, lost, percentile(own, 50), percentile(own, 99))


def _phases(samples: Sequence[Sample], begin_ns: int, end_ns: int) -> Iterator[Phase]:
    for node in sorted({sample.node for sample in samples}):
        own = [sample for sample in samples if sample.node == node]
        for sample, following in zip_longest(own, own[1:]):
            until_ns = end_ns if following is None else min(following.time_ns, end_ns)
            from_s, to_s = max(0.0, (sample.time_ns - begin_ns) / _NS), (until_ns - begin_ns) / _NS
            if to_s > from_s:
                yield Phase(node, sample.state, from_s, to_s)


def _bands(evidence: Evidence, begin_ns: int, successes_ns: Sequence[int]) -> Iterator[Band]:
    for one in evidence.injections:
        gap_ns = longest_gap_ns(successes_ns, one.began_ns, one.ended_ns)
        times = (one.began_ns, one.stood_ns, one.healing_ns, one.ended_ns)
        from_s, stood_s, healing_s, to_s = ((time_ns - begin_ns) / _NS for time_ns in times)
        yield Band(one.fault, one.lane, one.hit, from_s, stood_s, healing_s, to_s, gap_ns / _NS)


def _costs(bands: Sequence[Band]) -> Iterator[Cost]:
    for name, fault in FAULTS.items():
        gaps = [band.gap_s for band in bands if band.fault == name]
        if gaps:
            yield Cost(name, fault.description, fault.rule_codes, len(gaps), max(gaps))


# The report of a run for a terminal


def text_of(evidence: Evidence, verdict: Verdict, figures: Figures, history: Path, page: Path) -> str:
    """Return what `paxoskv verify` prints."""
    lines = [headline(evidence, verdict), *_what_was_done(evidence, figures), "", *_verdicts(evidence, verdict)]
    if verdict.history.revisions.status == UNDECIDED:
        lines.append("       the revisions of some keys were checked only in part: too many outcomes are unknown")
    lines += ["", *_cost_lines(figures)]
    if evidence.not_run:
        lines += ["", "not run:", *_not_run(evidence)]
    lines += ["", f"history  {history}", f"report   {page}"]
    return "\n".join(lines)


def headline(evidence: Evidence, verdict: Verdict) -> str:
    """Return the first line of the report."""
    outcome = "passed" if verdict.passed else "FAILED"
    return f"verify: {outcome}, {evidence.nodes} nodes, {evidence.clients} clients, seed {evidence.seed}"


def faults_text(evidence: Evidence) -> str:
    """Return how many faults were injected, and in what time."""
    kinds = len({injection.fault for injection in evidence.injections})
    seconds = (evidence.ended_ns - evidence.began_ns) / 1e9
    return f"{len(evidence.injections)} faults of {kinds} kinds in {seconds:.0f} s"


def _what_was_done(evidence: Evidence, figures: Figures) -> Iterator[str]:
    yield f"{faults_text(evidence)}, {figures.leaderships} leaderships"
    yield f"nodes run with {settings_text(evidence)}"
    yield (
        f"{len(evidence.operations):,} operations, {figures.ok / figures.seconds:,.0f}/s succeeded: "
        f"p50 {figures.p50_ms:.1f} ms, p99 {figures.p99_ms:.0f} ms, longest gap {figures.gap_s_max:.1f} s; "
        f"{figures.failed:,} failed, {figures.unknown:,} unknown"
    )
    yield f"{evidence.etcd_operations:,} of them were answered through etcd's API"


def _verdicts(evidence: Evidence, verdict: Verdict) -> Iterator[str]:
    for passed, text in verdict_lines(evidence, verdict):
        yield f"  {'ok ' if passed else 'BAD'}  {text}"
    complaints = verdict.complaints()
    yield from (f"       {line}" for line in complaints[:COMPLAINTS_MAX])
    if len(complaints) > COMPLAINTS_MAX:
        yield f"       and {len(complaints) - COMPLAINTS_MAX} more, all of them in the report"


def verdict_lines(evidence: Evidence, verdict: Verdict) -> Iterator[tuple[bool, str]]:
    """Yield (whether it passed, what was found) for every check."""
    keys = len({operation.key for operation in evidence.operations})
    yield verdict.linearizable is True, f"linearizable: one order explains all replies on {keys} keys"
    yield not verdict.lost_writes, f"{len(verdict.lost_writes)} acknowledged writes lost"
    yield not verdict.phantoms, f"{len(verdict.phantoms)} values read that were never written"
    yield not verdict.wrong_counters, f"{len(verdict.wrong_counters)} of {len(evidence.counters)} counters wrong"
    yield not verdict.unseen, f"{len(verdict.unseen)} writes that the watches of {len(evidence.news)} keys missed"
    if evidence.compacted:
        yield True, f"{len(evidence.compacted)} of these watches ended with Compacted, and were checked up to there"
    yield not verdict.unbalanced, f"{len(verdict.unbalanced)} reads of a torn transaction"
    wrong = len(verdict.wrong_expiries)
    yield not wrong, f"{wrong} leases and TTLs ended early or late, and {_expired(evidence)} were seen to end"
    if evidence.recipe_writes is not None:
        flaws = len(verdict.recipe_flaws)
        yield not flaws, f"{flaws} flaws in {evidence.recipe_writes:,} writes with locks, elections and queues"
    yield verdict.agreed, f"all {evidence.nodes} nodes reached the same slot after everything was healed"
    yield verdict.digests_equal, "nodes at the same slot always had the same digest"
    yield not verdict.surprises, f"{len(verdict.surprises)} cases of unexpected behaviour"


def _expired(evidence: Evidence) -> int:
    return sum(life.gone_s is not None for life in evidence.lives)


def _cost_lines(figures: Figures) -> Iterator[str]:
    width = max((len(cost.fault) for cost in figures.costs), default=0)
    for cost in figures.costs:
        line = f"  {cost.times:3d} x {cost.fault.ljust(width)}  longest gap {cost.gap_s_max:5.2f} s  {cost.description}"
        yield line if len(line) <= _WIDTH else line[: _WIDTH - 3] + "..."


def _not_run(evidence: Evidence) -> Iterator[str]:
    for reason, names in by_reason(evidence.not_run).items():
        yield f"  {', '.join(names)}: {reason}"


def settings_text(evidence: Evidence) -> str:
    """Return the settings that the seed chose, in words."""
    return ", ".join(f"{name} {value}" for name, value in evidence.settings.items()) or "default settings"


def by_reason(not_run: Mapping[str, str]) -> dict[str, list[str]]:
    """Return the names of faults by the reason for which they were not run."""
    names: dict[str, list[str]] = {}
    for name, reason in not_run.items():
        names.setdefault(reason, []).append(name)
    return names


# The report of a run as a page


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
    yield Section("Faults", [_cost_table(figures)], "a gap is a time in which no operation succeeded")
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


def _cost_table(figures: Figures) -> Table:
    rows = [
        (one.fault, str(one.times), f"{one.gap_s_max:.2f} s", one.description, one.rule_codes) for one in figures.costs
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


# The one JSON document of a run


def document_of(evidence: Evidence, verdict: Verdict, figures: Figures, history: Path, page: Path) -> dict[str, Any]:
    """Return what `paxoskv verify -o json` prints."""
    return {
        "nodes": evidence.nodes,
        "seconds": round((evidence.ended_ns - evidence.began_ns) / 1e9, 1),
        "clients": evidence.clients,
        "seed": evidence.seed,
        "settings": dict(evidence.settings),
        "ops": len(evidence.operations),
        "etcd_ops": evidence.etcd_operations,
        "failed": figures.failed,
        "unknown": figures.unknown,
        "keys": len({operation.key for operation in evidence.operations}),
        "faults": Counter(injection.fault for injection in evidence.injections),
        "not_run": dict(evidence.not_run),
        "passed": verdict.passed,
        "linearizable": verdict.linearizable,
        "lost_writes": len(verdict.lost_writes),
        "phantom_reads": len(verdict.phantoms),
        "counters": len(evidence.counters),
        "counters_exact": not verdict.wrong_counters,
        "unseen_writes": len(verdict.unseen),
        "compacted_watches": len(evidence.compacted),
        "unbalanced": len(verdict.unbalanced),
        "recipe_writes": evidence.recipe_writes,
        "recipe_flaws": list(verdict.recipe_flaws),
        "expiries": _expired(evidence),
        "wrong_expiries": list(verdict.wrong_expiries),
        "revisions": verdict.history.revisions.status,
        "agreed": verdict.agreed,
        "digests_equal": verdict.digests_equal,
        "surprises": list(verdict.surprises),
        "ops_per_s": round(figures.ok / figures.seconds, 1),
        "p50_ms": round(figures.p50_ms, 3),
        "p99_ms": round(figures.p99_ms, 3),
        "gap_s_max": round(figures.gap_s_max, 3),
        "leaderships": figures.leaderships,
        "history": str(history),
        "report": str(page),
    }

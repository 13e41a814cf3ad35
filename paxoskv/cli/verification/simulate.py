"""`simulate`: run many seeds, trace, draw or shrink a single one, or play a story."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from paxoskv.cli.common.atomic_files import FileName, replaced
from paxoskv.cli.common.failures import DONE, NOT_MET, USAGE, Failure, UsageFailure
from paxoskv.cli.common.options import output_option
from paxoskv.cli.common.output import escape, print_document, print_result, table
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.internal.command_lines import command_line
from paxoskv.internal.small_files import read_small
from paxoskv.internal.text_encoding import to_text
from paxoskv.verification.simulator import CATALOGUE, MARKS, Plan, Result, Totals, draw, run_plan, run_seeds
from paxoskv.verification.simulator.plans import plan_files
from paxoskv.verification.simulator.plans.random_plans import draw_small
from paxoskv.verification.simulator.plans.shrink import Shrinker
from paxoskv.verification.simulator.tracing.event_recorder import EventRecorder
from paxoskv.verification.simulator.tracing.rare_events import never_hit
from paxoskv.verification.simulator.tracing.sequence_diagram import life_page
from paxoskv.verification.simulator.tracing.story_player import StoryPlayer
from paxoskv.verification.simulator.tracing.story_slides import story_page
from paxoskv.verification.simulator.tracing.teaching_stories import STORIES

MARKS_DEMANDED_FROM_SEEDS = 1_000
"""A run of this many seeds with all faults fails unless it has seen every mark."""
SHRINKING_RUNS_MAX = 150
"""About a minute."""
SMALL_OPERATIONS = 5
_BAR_WIDTH = 30


@click.command("simulate")
@click.option("--seeds", type=click.IntRange(1, 10**18), default=200, help="Number of seeds to run (default: 200).")
@click.option("--first-seed", type=click.IntRange(0), default=1, help="First seed to run (default: 1).")
@click.option("--seed", type=click.IntRange(0), help="Run this one seed, and shrink it if it fails.")
@click.option("--nodes", type=click.Choice(["3", "5"]), help="Cluster size (default: set by the seed).")
@click.option("--faults", default="all", metavar="KIND,...", help="Fault names, all or none (default: all).")
@click.option("--jobs", type=click.IntRange(1, 256), help="Processes (default: one per core).")
@click.option("--trace", is_flag=True, help="Print every step of a single run.")
@click.option("--save", type=FileName(dir_okay=False), help="Write the shrunk plan of a failure.")
@click.option("--replay", type=click.Path(dir_okay=False, exists=True, path_type=Path), help="Run a saved plan.")
@click.option("--story", type=click.Choice(list(STORIES)), help="Explain Paxos with this scripted run.")
@click.option("--html", type=FileName(dir_okay=False), help="Draw --story, or a short run of --seed, in this file.")
@click.option("--operations", type=click.IntRange(1, 100), help="Operations for --html (default: 5).")
@click.option("--list-faults", is_flag=True, help="List the faults and the marks (rare events), and exit.")
@output_option
def simulate_command(
    as_json: bool,
    seeds: int,
    first_seed: int,
    seed: int | None,
    nodes: str | None,
    faults: str,
    jobs: int | None,
    trace: bool,
    save: Path | None,
    replay: Path | None,
    story: str | None,
    html: Path | None,
    operations: int | None,
    list_faults: bool,
) -> int:
    """Run a simulated cluster under random faults. The exit code is 1 if an invariant is violated.

    The production code runs with simulated time, network and disks. A seed always produces the same run. Use --trace to
    follow a failing seed, or --save to keep it after it has been shrunk to a few faults and operations.

    To learn Paxos, use --story with --html. The page steps through the messages, and shows each node's promise and
    votes. With --seed and --html, the seed produces a different, short run with random faults.
    """
    if story is not None:
        return _tell_story(as_json, story, html)
    if list_faults:
        return _show_catalogue(as_json)
    kinds, size = parse_kinds(faults), int(nodes) if nodes else None
    if save is not None and not os.access(save if save.exists() else save.absolute().parent, os.W_OK):
        raise Failure(USAGE, "unwritable", f"cannot write {save}")  # fail now, not after a minute of shrinking
    if html is not None:
        if seed is None or replay or trace or save:
            raise click.UsageError(
                "--html requires --seed or --story, and cannot be combined with --replay, --trace or --save."
            )
        plan = draw_small(seed, size, kinds, operations or SMALL_OPERATIONS)
        return _draw_one(as_json, plan, html)
    if operations is not None:
        raise click.UsageError("--operations requires --html.")
    if replay is not None:
        return _run_one(as_json, read_plan(replay), trace, save)
    if seed is not None:
        return _run_one(as_json, draw(seed, size, kinds), trace, save)
    if trace or save:
        raise click.UsageError("--trace and --save require --seed or --replay.")
    return _run_many(as_json, range(first_seed, first_seed + seeds), size, kinds, jobs)


def parse_kinds(faults: str) -> Sequence[str]:
    """Return the kinds named in --faults. Raises: click.UsageError for an unknown one."""
    if faults == "all":
        return tuple(CATALOGUE)
    if faults == "none":
        return ()
    kinds = [kind.strip() for kind in faults.split(",") if kind.strip()]
    unknown = [kind for kind in kinds if kind not in CATALOGUE]
    if unknown:
        raise click.UsageError(f"there is no fault called {unknown[0]!r}: --list-faults shows them.")
    return tuple(kind for kind in CATALOGUE if kind in kinds)


def read_plan(path: Path) -> Plan:
    """Return the plan in a file. Raises: Failure."""
    try:
        return plan_files.read_plan(to_text(read_small(path)))
    except (ValueError, RecursionError) as error:
        raise UsageFailure(f"{path} cannot be replayed: {error}") from None


def _run_many(as_json: bool, seeds: range, nodes: int | None, kinds: Sequence[str], jobs: int | None) -> int:
    began_s = time.perf_counter()
    jobs = min(jobs or os.cpu_count() or 1, len(seeds))
    progress, done, failed = ProgressLine(), 0, 0

    def on_result(result: Result) -> None:
        nonlocal done, failed
        done += 1
        failed += not result.passed
        bar = "#" * (_BAR_WIDTH * done // len(seeds))
        progress.show(f"simulate: [{bar:-<{_BAR_WIDTH}}] {done} of {len(seeds)} seeds, {failed} failed")

    try:
        totals = run_seeds(seeds, nodes, kinds, jobs, on_result)
    finally:
        progress.end()
    wall_s = time.perf_counter() - began_s
    document = _document(totals, seeds, kinds, wall_s, jobs)
    print_result(as_json, document, _text(document, nodes, kinds))
    missed = (
        document["marks_missed"] if len(seeds) >= MARKS_DEMANDED_FROM_SEEDS and len(kinds) == len(CATALOGUE) else []
    )
    return NOT_MET if totals.failed or missed else DONE


def _document(totals: Totals, seeds: range, kinds: Sequence[str], wall_s: float, jobs: int) -> dict[str, Any]:
    missed = never_hit(totals.marks)
    return {
        "seeds": len(seeds),
        "first_seed": seeds.start,
        "passed": totals.passed,
        "failed": sorted(totals.failed),
        "fault_kinds": len(kinds),
        "messages": totals.messages,
        "simulated_s": round(totals.simulated_s, 1),
        "wall_s": round(wall_s, 1),
        "marks_hit": len(MARKS) - len(missed),
        "marks": len(MARKS),
        "marks_missed": missed,
        "messages_per_s": round(totals.messages / wall_s),
        "operations": totals.operations,
        "faults_injected": sum(totals.faults.values()),
        "jobs": jobs,
        "violations": {str(seed): totals.failed[seed] for seed in sorted(totals.failed)},
    }


def _text(document: dict[str, Any], nodes: int | None, kinds: Sequence[str]) -> str:
    d = document
    lines = [
        f"{d['passed']} of {d['seeds']} seeds passed, from seed {d['first_seed']} on",
        f"{d['operations']:,} client operations, {d['faults_injected']:,} faults of {d['fault_kinds']} kinds",
        f"{d['messages']:,} messages in {d['wall_s']:g} s, {d['messages_per_s']:,}/s; "
        f"{d['simulated_s']:,.0f} s simulated",
        f"{d['marks_hit']} of {d['marks']} marks seen" + _listed("; never: ", d["marks_missed"]),
    ]
    lines += [f"seed {seed} FAILED: {violation}" for seed, violation in d["violations"].items()]
    if d["failed"]:
        # With other options, a seed produces another run.
        faults = (",".join(kinds) or "none") if len(kinds) < len(CATALOGUE) else None
        trace = command_line("paxoskv simulate", seed=d["failed"][0], nodes=nodes, faults=faults, trace=True)
        lines.append(f"to trace it: {trace}")
    return "\n".join(lines)


def _listed(title: str, names: Sequence[str]) -> str:
    return title + "; ".join(names) if names else ""


def _run_one(as_json: bool, plan: Plan, trace: bool, save: Path | None) -> int:
    """Run one plan and print the result. Shrink the plan if it fails."""
    result = run_plan(plan, _narrator(as_json) if trace else None)
    document = _one(result)
    if not result.passed and not trace:
        progress = ProgressLine()
        shrinker = Shrinker(
            plan, result, SHRINKING_RUNS_MAX, lambda one: progress.show(f"shrinking: {len(one.events)} faults")
        )
        smallest = shrinker.shrink()
        progress.end()
        document["shrunk"] = {"faults": len(smallest.events), "violation": shrinker.result.violation}
        if save is not None:
            save.write_text(smallest.to_json() + "\n", encoding="utf-8")
            document["saved"] = str(save)
    print_result(as_json, document, _one_text(document))
    return DONE if result.passed else NOT_MET


def _draw_one(as_json: bool, plan: Plan, html: Path) -> int:
    """Run a short plan and draw it. Raises: Failure, before the run, if the page cannot be written."""
    with replaced(html) as page:
        chronicle = EventRecorder()
        result = run_plan(plan, chronicle=chronicle)
        page.write(life_page(chronicle, result))
    document = _one(result) | {"html": str(html), "slots": sorted(chronicle.chosen)}
    print_result(as_json, document, f"{_one_text(document)}\nThe picture: {escape(str(html))}")
    return DONE if result.passed else NOT_MET


def _tell_story(as_json: bool, name: str, html: Path | None) -> int:
    """Play a story, and draw it or print its steps. Raises: click.UsageError, Failure."""
    context = click.get_current_context()
    for option in context.command.params:
        is_given = context.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE
        if is_given and {"--story", "--html", "-o"}.isdisjoint(option.opts):
            raise click.UsageError(f"--story cannot be combined with {option.opts[0]}.")
    story, stage = STORIES[name], StoryPlayer()
    story.script(stage)
    told = [f"{step.facts} {step.lesson}".strip() for step in stage.steps]
    if html is None:
        text = "\n".join(f"{number:2}. {line}" for number, line in enumerate(told, 1))
    else:
        with replaced(html) as page:
            page.write(story_page(story.title, stage.steps))
        text = f"Open this file in a browser: {escape(str(html))}"
    print_result(as_json, {"story": name, "steps": told, "html": html and str(html)}, f"{story.title}\n{text}")
    return DONE


def _one(result: Result) -> dict[str, Any]:
    return {
        "seed": result.seed,
        "passed": result.passed,
        "violation": result.violation or None,
        "messages": result.messages,
        "operations": result.operations,
        "faults": dict(result.faults),
        "marks": sorted(result.marks),
        "simulated_s": round(result.simulated_s, 3),
        "wall_s": round(result.wall_s, 3),
        "trace_hash": result.trace_hash,
    }


def _one_text(document: dict[str, Any]) -> str:
    d = document
    verdict = "passed" if d["passed"] else f"FAILED: {d['violation']}"
    lines = [
        f"seed {d['seed']} {verdict}",
        f"{d['operations']} operations, {sum(d['faults'].values())} faults, {d['messages']:,} messages, "
        f"{d['simulated_s']:g} s simulated in {d['wall_s']:g} s, trace {d['trace_hash']}",
    ]
    if "shrunk" in d:
        lines.append(f"shrunk to {d['shrunk']['faults']} faults: {d['shrunk']['violation']}")
    if "saved" in d:
        lines.append(f"saved; run it again with: {command_line('paxoskv simulate', replay=d['saved'], trace=True)}")
    return "\n".join(lines)


def _narrator(as_json: bool) -> Callable[[float, str], None]:
    """Return the function that prints the trace. With -o json it prints to stderr."""
    return lambda now, line: click.echo(f"{now:10.4f}  {line}", err=as_json)


def _show_catalogue(as_json: bool) -> int:
    faults = list(CATALOGUE.values())
    if as_json:
        listed = [{"name": fault.name, "ids": fault.ids, "text": fault.text} for fault in faults]
        print_document({"faults": listed, "marks": MARKS})
        return DONE
    click.echo(table([["FAULT", "IDS", "WHAT"], *([fault.name, fault.ids, fault.text] for fault in faults)]))
    click.echo()
    click.echo(table([["MARK", "WHAT"], *([mark, text] for mark, text in MARKS.items())]))
    return DONE

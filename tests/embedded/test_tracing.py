"""The client of `serve` makes spans, and its node stays free of the application's tracing agent."""

import os
import subprocess
import sys

import pytest

import paxoskv
from paxoskv.embedded import node_supervisor
from tests.client.traces import Traces
from tests.embedded.conftest import serve

OPENTELEMETRY = "opentelemetry/instrumentation/auto_instrumentation"
AGENTS = {
    "opentelemetry-instrument": (OPENTELEMETRY, "."),
    "ddtrace-run": ("ddtrace/bootstrap", "."),
    "OpenTelemetry beside its packages": ("injected", OPENTELEMETRY),
    "Datadog beside its packages": ("injected", "ddtrace_pkgs"),
}
"""The folder of each hook, and another folder in it."""


def with_hook(folder, source, inner="."):
    (folder / inner).mkdir(parents=True)
    (folder / "sitecustomize.py").write_text(source)
    return folder


def output_of(program, *folders):
    """Run a program with the start of a node."""
    path = os.pathsep.join(map(str, (node_supervisor._STARTUP, *folders)))
    done = subprocess.run([sys.executable, "-c", program], env={"PYTHONPATH": path}, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.split()


@pytest.mark.parametrize("agent", AGENTS)
def test_the_hook_of_an_agent_is_skipped_but_not_its_packages_or_another_hook(tmp_path, agent):
    home, inner = AGENTS[agent]
    folder = with_hook(tmp_path / home, "print('agent')  # auto_instrumentation, ddtrace", inner)
    (folder / "bundled.py").write_text("print('package')")
    own = with_hook(tmp_path / "own", "print('own'); mark = 7")
    assert output_of("import bundled", folder) == ["package"]
    assert output_of("import sitecustomize; print(sitecustomize.mark)", folder, own) == ["own", "7"]


def test_an_own_hook_runs_even_beside_the_packages_of_an_agent_and_hides_later_ones(tmp_path):
    first = with_hook(tmp_path / "site-packages", "print('first')", OPENTELEMETRY)
    assert output_of("", first, with_hook(tmp_path / "later", "print('later')")) == ["first"]


def test_a_hook_that_passes_on_to_the_next_runs_once(tmp_path):
    source = (
        "import os, sys; print('first'); sys.path.remove(os.path.dirname(__file__)); ours = sys.modules.pop(__name__);"
        " import sitecustomize"
    )
    folders = with_hook(tmp_path / "first", source), with_hook(tmp_path / "next", "print('next')")
    assert output_of("", *folders) == ["first", "next"]


@pytest.mark.cluster
async def test_a_node_starts_without_the_agent_and_with_the_hook_of_the_application(
    tmp_path, data, members, monkeypatch
):
    """The hooks come before the standard modules here, because Debian has a hook of its own among those."""
    agent = with_hook(tmp_path / OPENTELEMETRY, "import os; os._exit(9)")
    own = with_hook(tmp_path / "own", f"open({str(tmp_path / 'ran')!r}, 'w').close()")
    path = os.pathsep.join((str(agent), str(own), node_supervisor.search_path()))
    monkeypatch.setattr(node_supervisor, "search_path", lambda: path)
    async with serve(data, members) as kv:
        await kv.put("greeting", "hello")
    assert (tmp_path / "ran").exists()


@pytest.mark.cluster
async def test_each_call_makes_one_span(data, members):
    traces = Traces()
    async with serve(data, members, tracer_provider=traces.provider) as kv:
        await kv.put("greeting", "hello")
        await kv.scoped("shop/").get("cart")
        await kv.ready()  # a probe makes none
        await kv.backup(data.with_name("backup"))
    assert traces.take() == ["put", "get", "backup"]


@pytest.mark.cluster
def test_each_blocking_call_makes_one_span_within_that_of_its_caller(data, members):
    traces = Traces()
    kv = serve(data, members, paxoskv.sync, tracer_provider=traces.provider)
    with kv, traces.tracer.start_as_current_span("request"):
        kv.put("greeting", "hello")
        kv.ready()
        kv.backup(data.with_name("backup"))
    assert traces.tree() == [("put", "request"), ("backup", "request"), ("request", None)]


@pytest.mark.parametrize("form", [paxoskv, paxoskv.sync])
def test_something_else_than_a_provider_is_refused_at_once(data, members, form):
    with pytest.raises(TypeError, match="tracer_provider must be a TracerProvider"):
        serve(data, members, form, tracer_provider="otel")

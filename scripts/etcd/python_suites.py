"""The test suites of four Python packages, from the package index. Only the files that talk to a server are run."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from xml.etree import ElementTree

import click

from scripts.etcd.run import Outcomes, Run
from scripts.etcd.tools import BUILD, fetch_source, output, program, python_with, write_script

OPENSTACK = "etcd3gw==2.8.0 tooz[redis,memcached,ipc]==9.2.0 pytest oslotest testtools fixtures"
ETCD3_CONFTEST = """
import sys, etcd3, hypothesis
sys.modules["etcdrpc"] = etcd3.etcdrpc  # a test uses this name
# The suite is older than the health checks that it fails. Each example starts etcdctl.
hypothesis.settings.register_profile("old", suppress_health_check=list(hypothesis.HealthCheck), max_examples=20)
hypothesis.settings.load_profile("old")
"""


def etcd3gw(run: Run) -> Outcomes:
    """OpenStack's client of the JSON gateway."""
    python = python_with(OPENSTACK, BUILD / "openstack")
    with run.servers() as running:
        url, port = f"http://{running.follower}", running.follower.partition(":")[2]
        tests = "--pyargs etcd3gw.tests.test_etcd3gw"
        return _pytest(run, python, tests, TOOZ_TEST_HTTP_URL=url, TOOZ_TEST_ETCD_PORT=port)


def tooz(run: Run) -> Outcomes:
    """OpenStack's locks and groups. It skips the tests of what its driver for etcd does not offer."""
    python = python_with(OPENSTACK, BUILD / "openstack")
    with run.servers() as running:
        tests = "--pyargs tooz.tests.test_coordination tooz.tests.test_partitioner"
        url = f"etcd://{running.follower}"
        # That one test connects to port 1, not to the cluster.
        return _pytest(run, python, tests, "not bad_host", TOOZ_TEST_URL=url, TOOZ_TEST_ETCD3GW="1")


def aetcd(run: Run) -> Outcomes:
    """A client for asyncio, on grpcio."""
    python = python_with("grpcio protobuf pytest pytest-asyncio pytest-mock pytest-cov", BUILD / "aetcd")
    return _from_source(run, python, "aetcd", "1.0.0", "tests/integration --with-cluster --no-cov")


def python_etcd3(run: Run) -> Outcomes:
    """A blocking client, on grpcio."""
    python = python_with("grpcio protobuf<3.21 tenacity==6.1.0 six pytest hypothesis mock", BUILD / "etcd3")
    (run.directory / "conftest.py").write_text(ETCD3_CONFTEST)
    return _from_source(run, python, "etcd3", "0.12.0", "tests")


def _from_source(run: Run, python: Path, package: str, version: str, tests: str) -> Outcomes:
    """Unpack a source archive and run its tests. The suites of aetcd and python-etcd3 need the same surroundings."""
    etcdctl = shlex.quote(program("etcdctl", "etcd-client"))
    archive = fetch_source(python, package, version, BUILD)
    output("tar", "-xf", archive, "-C", run.directory, "--strip-components=1")
    with run.servers() as running:
        # Some tests use the default port of the client or of etcdctl, where a real etcd may listen.
        client = run.directory / package / "client.py"
        client.write_text(client.read_text().replace("2379", running.follower.partition(":")[2]))
        url = f"http://{running.follower}"
        write_script(run.directory / "etcdctl", f'exec {etcdctl} --endpoints {url} "$@"')
        # Tests of serializable reads pause the processes that pgrep names: it must name our other two nodes only.
        others = [pid for pid, at in zip(running.pids, running.endpoints, strict=True) if at != running.follower]
        write_script(run.directory / "pgrep", "; ".join(f"echo {pid}" for pid in others))
        path = f"{run.directory}:{os.environ['PATH']}"
        return _pytest(
            run, python, tests, PATH=path, TEST_ETCD_HTTP_URL=url, PYTHON_ETCD_HTTP_URL=url, TEST_ETCD_VERSION="v3.3"
        )


def _pytest(run: Run, python: Path, tests: str, selection: str = "", **variables: str) -> Outcomes:
    report = run.directory / "report.xml"
    selection = " and ".join(part for part in (selection, run.only) if part)
    # Without these two, pytest would find this project's settings above build/etcd.
    options = ["--rootdir=.", "-c", "pyproject.toml"]
    (run.directory / "pyproject.toml").touch()
    options += ["-v", "-ra", "--tb=short", "-k", selection, f"--junit-xml={report}"]
    run.execute(python, "-m", "pytest", *tests.split(), *options, within_s=900, **variables)
    if not report.exists():
        raise click.ClickException("pytest did not finish")
    return read_junit(report.read_text())


def read_junit(report: str) -> Outcomes:
    """Return the outcomes in a report of pytest. A test is named by its class or module, and its function."""
    outcomes: Outcomes = {}
    for case in ElementTree.fromstring(report).iter("testcase"):
        name = f"{case.attrib['classname'].rpartition('.')[2]}.{case.attrib['name']}"
        tags = {child.tag for child in case}
        outcomes[name] = "failed" if tags & {"failure", "error"} else "skipped" if "skipped" in tags else "passed"
    return outcomes

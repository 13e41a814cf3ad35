"""The steps of the suite. Each one raises ClickException or OSError at the first thing that does not hold."""

from __future__ import annotations

import re
import secrets
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import click

from scripts.cluster import free_base, wait_for
from scripts.etcd.kubernetes.api import (
    CONFIG_MAP,
    DEPLOYMENT,
    EVENT,
    POD,
    WIDGET,
    Api,
    Kind,
    Refused,
    expect,
    versions,
)
from scripts.etcd.kubernetes.control_plane import COMPACTION_INTERVAL_S, ControlPlane, binaries, control_plane
from scripts.etcd.kubernetes.store import SPARE, Store, store
from scripts.etcd.kubernetes.traffic import KINDS, Writers, undisturbed
from scripts.etcd.run import Outcomes, Run
from scripts.etcd.servers import servers
from scripts.etcd.tools import HERE, Missing, program

DEPLOY = HERE.parents[1] / "deploy"
API_PORT_OFFSETS = (11, 12)


def prepare(plane: ControlPlane) -> None:
    """Define the custom resource, and a machine for the scheduler."""
    group, version = WIDGET.version.split("/")
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"size": {"type": "integer"}}}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": WIDGET.name, "plural": "widgets"},
        "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
    }
    definition = {"metadata": {"name": f"widgets.{group}"}, "spec": spec}
    plane.apis[0].send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    machine = {"metadata": {"name": "machine"}, "status": {"capacity": {"pods": "100"}}}
    plane.apis[0].send("POST", "/api/v1/nodes", machine)
    for api in plane.apis:
        wait_for("the custom resource", partial(api.get, WIDGET.path))


def tls(plane: ControlPlane, nodes: Store) -> None:
    """The objects are in the store, which shows them only to a client with a certificate."""
    key = "/registry/namespaces/default"
    expect("the keys of the namespace", nodes.etcdctl("get", key)["count"], 1)
    nodes.etcdctl("get", key, certified=False)
    for api in plane.apis:
        expect("the API server's check of the store", api.text("/readyz/etcd"), "ok")


def deployments(plane: ControlPlane, _: Store) -> None:
    """The controllers create, schedule and collect the pods of a Deployment."""
    api, name = plane.apis[0], f"web-{secrets.token_hex(4)}"
    # Without a kubelet the machine is tainted as not ready, and nobody confirms the end of a pod.
    pod = {
        "containers": [{"name": "web", "image": "localhost/web"}],
        "tolerations": [{"operator": "Exists"}],
        "terminationGracePeriodSeconds": 0,
    }
    template = {"metadata": {"labels": {"test": name}}, "spec": pod}

    def await_pods(count: int) -> None:
        def machines() -> list[str | None]:
            return [item["spec"].get("nodeName") for item in api.get(POD.labelled(name))["items"]]

        wait_for(f"{count} scheduled pods of {name}", lambda: machines() == ["machine"] * count, 180)

    for method, path, replicas in (("POST", DEPLOYMENT.path, 2), ("PUT", f"{DEPLOYMENT.path}/{name}", 5)):
        spec = {"replicas": replicas, "selector": {"matchLabels": {"test": name}}, "template": template}
        api.send(method, path, DEPLOYMENT.new(name, name, spec=spec))
        await_pods(replicas)
    api.send("DELETE", f"{DEPLOYMENT.path}/{name}")
    await_pods(0)


def custom_resources(plane: ControlPlane, _: Store) -> None:
    """Two API servers change one object. The one with the older version loses."""
    first, second = plane.apis
    path = f"{WIDGET.path}/contested"
    created = first.send("POST", WIDGET.path, WIDGET.new("contested", "contested", size=1))
    second.send("PUT", path, created | {"size": 2})
    with _refused("an update of an old version", 409):
        first.send("PUT", path, created | {"size": 3})
    expect("the size", first.get(path)["size"], 2)
    first.send("DELETE", path)
    with _refused("a read of a deleted object", 404):
        second.get(path)


def events(plane: ControlPlane, nodes: Store) -> None:
    """An Event is stored with a lease of an hour."""
    plane.apis[0].send("POST", EVENT.path, EVENT.new("leased", "leased"))
    _check_lease(nodes, "leased")


def paged_lists(plane: ControlPlane, _: Store) -> None:
    """The pages of a list show one revision, although objects change and the API servers take turns."""
    for kind in KINDS:
        created = [plane.apis[0].send("POST", kind.path, kind.new(f"page-{n:02}", "paged")) for n in range(50)]
        listed, token = [], ""
        for number in range(5):
            api = plane.apis[number % 2]
            page = api.get(f"{kind.labelled('paged')}&limit=10&continue={token}")
            expect(f"the {kind.name}s on a page", len(page["items"]), 10)
            listed += page["items"]
            token = page["metadata"].get("continue", "")
            api.send("DELETE", f"{kind.path}/page-{49 - number}")
            api.send("POST", kind.path, kind.new(f"page-3{number}-late", "paged"))
        expect(f"the {kind.name}s on all pages", versions(listed), versions(created))


def manifest(file: str, label: str, plane: ControlPlane, _: Store) -> None:
    """The API server accepts a manifest with strict validation, and then the pods of its StatefulSet."""
    api = plane.apis[0]
    for document in (DEPLOY / file).read_text().split("\n---\n"):
        fields = dict(re.findall(r"^(kind|apiVersion): (.+)", document, re.MULTILINE))
        path = f"{Kind(fields['kind'], fields['apiVersion']).path}?fieldValidation=Strict"
        with _refused("a misspelled field", 400):
            api.open("POST", path, document.replace("\nspec:", "\nspec:\n  misspelled: 1"), "application/yaml").close()
        with api.open("POST", path, document, "application/yaml") as response:
            expect(f"warnings about the {fields['kind']}", response.headers.get_all("Warning"), None)
    wait_for("three pods", lambda: len(api.get(f"{POD.path}?labelSelector=app%3D{label}")["items"]) == 3, 180)


def kill_leader(plane: ControlPlane, nodes: Store) -> None:
    """The leader crashes, and returns later."""
    with undisturbed(plane, nodes) as writers:
        nodes.stop(nodes.cluster.leader())
        writers.await_writes()
        nodes.start()
        deployments(plane, nodes)


def restart_in_turn(plane: ControlPlane, nodes: Store) -> None:
    """The nodes are restarted as for an upgrade. No request may fail."""
    with undisturbed(plane, nodes) as writers:
        for node in nodes.cluster.nodes():
            nodes.stop(node, signal_number=signal.SIGTERM)
            nodes.start()
            writers.await_writes()
        deployments(plane, nodes)


def restart_at_once(plane: ControlPlane, nodes: Store) -> None:
    """All nodes crash together."""
    with undisturbed(plane, nodes):
        nodes.crash()
        deployments(plane, nodes)


def replace_member(plane: ControlPlane, nodes: Store) -> None:
    """The leader is replaced. Then another node stops, so that the quorum needs the new member."""
    with undisturbed(plane, nodes) as writers:
        nodes.cluster.verb("replace", str(nodes.cluster.leader()))
        writers.await_writes()
        nodes.stop(next(node for node in nodes.cluster.nodes() if node != SPARE), signal_number=signal.SIGTERM)
        deployments(plane, nodes)
        nodes.start()


def compaction(_: ControlPlane, nodes: Store) -> None:
    """The API servers compact the history, which is too short for the store's own compaction."""

    def is_compacted() -> bool:
        return all(row["compacted_revision"] > 1 for row in nodes.cluster.status()["nodes"])

    wait_for("a compaction", is_compacted, 4 * COMPACTION_INTERVAL_S)


def move(run: Run, base_port: int) -> None:
    """Kubernetes moves from a live etcd as the manual says. Only the API server is restarted."""
    with store(run, base_port) as nodes, servers("etcd", run.directory) as etcd:
        flags = nodes.admit_kubernetes()
        old_flags = ["--etcd-servers=" + ",".join(f"http://{endpoint}" for endpoint in etcd.endpoints)]
        with control_plane(run, [base_port + API_PORT_OFFSETS[0]], old_flags) as plane:
            prepare(plane)
            api, writers = plane.apis[0], Writers(plane.apis)
            with _importing(run, etcd.endpoints, nodes) as await_copy:
                with writers.running():
                    await_copy()
                    deployments(plane, nodes)
                old_revision = api.get(CONFIG_MAP.path)["metadata"]["resourceVersion"]
                plane.stop_api_servers()
            plane.start_api_servers(flags)
            expect("failed requests", writers.failures, [])
            _check_moved(api, writers, old_revision)
            _check_lease(nodes, next(iter(writers.acknowledged[EVENT])))
            deployments(plane, nodes)
            plane.check_running()


STEPS: dict[str, Callable[[ControlPlane, Store], None]] = {
    "TLS": tls,
    "Deployments": deployments,
    "custom resources at two API servers": custom_resources,
    "Events": events,
    "paged lists": paged_lists,
    "deploy/kubernetes.yaml": partial(manifest, "kubernetes.yaml", "paxoskv"),
    "deploy/embedded-kubernetes.yaml": partial(manifest, "embedded-kubernetes.yaml", "app"),
    "fault: kill the leader": kill_leader,
    "fault: restart all nodes in turn": restart_in_turn,
    "fault: restart all nodes at once": restart_at_once,
    "fault: replace a member": replace_member,
    "compaction": compaction,
}
"""These share one cluster, but none needs another."""
MOVE = "move from etcd"


def suite(run: Run) -> Outcomes:
    """Run the steps that are selected. Raises: Missing, or ClickException if Kubernetes does not start."""
    binaries()
    program("etcd", "etcd-server")
    program("etcdctl", "etcd-client")
    if run.server != "paxoskv":
        raise Missing("this suite runs only against paxoskv")
    base_port = run.base_port or free_base(max(API_PORT_OFFSETS))
    outcomes: Outcomes = {}

    def attempt(name: str, step: Callable[[], None]) -> None:
        click.echo(f"kubernetes: {name}")
        print(f"step: {name}", file=run.log, flush=True)
        try:
            step()
            outcomes[name] = "passed"
        except (click.ClickException, OSError) as error:
            click.echo(f"  {error}")
            outcomes[name] = "failed"

    if names := [name for name in STEPS if run.only in name]:
        ports = [base_port + offset for offset in API_PORT_OFFSETS]
        with store(run, base_port) as nodes, control_plane(run, ports, nodes.admit_kubernetes()) as plane:
            prepare(plane)
            for name in names:
                attempt(name, partial(STEPS[name], plane, nodes))
    if run.only in MOVE:
        attempt(MOVE, partial(move, run, base_port))
    return outcomes


@contextmanager
def _importing(run: Run, endpoints: list[str], nodes: Store) -> Iterator[Callable[[], object]]:
    """Follow etcd during the block, and then press Ctrl-C. Yield a function that waits for the end of the copy."""
    path = run.directory / "import.log"
    command = [sys.executable, "-m", "paxoskv", "import", "--from-etcd", ",".join(endpoints), *nodes.access]
    with path.open("w") as log, subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT) as process:
        try:
            yield partial(wait_for, "the copy", lambda: "following its changes" in path.read_text())
            process.send_signal(signal.SIGINT)
            wait_for("the end of the import", lambda: process.poll() is not None)
            expect("the exit code of the import", process.returncode, 0)
        finally:
            process.kill()
            print(path.read_text(), file=run.log, flush=True)


def _check_moved(api: Api, writers: Writers, old_revision: str) -> None:
    """Every object must have moved to a later revision, and a watch from etcd's revision must be told to list again."""
    for kind, acknowledged in writers.acknowledged.items():
        stored = versions(wait_for(f"the {kind.name}s", partial(api.get, kind.labelled(writers.label)))["items"])
        expect(f"the {kind.name}s that were lost or added", stored.keys() ^ acknowledged.keys(), set())
        expect("the revisions are above etcd's", min(stored.values()) > int(old_revision), True)
        answer = api.text(f"{kind.path}?watch=1&resourceVersion={old_revision}&timeoutSeconds=30")
        expect(f"the status of an old watch of {kind.name}s", re.findall(r'"code":(\d+)', answer), ["410"])


def _check_lease(nodes: Store, event: str) -> None:
    (record,) = nodes.etcdctl("get", f"/registry/events/default/{event}")["kvs"]
    left_s = nodes.etcdctl("lease", "timetolive", f"{record.get('lease', 0):x}")["ttl"]
    expect(f"the lease of an Event, with {left_s} s left, lasts about an hour", 3000 < left_s < 4000, True)


@contextmanager
def _refused(what: str, status: int) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        expect(f"the status of {what} ({error})", error.status, status)
    else:
        raise click.ClickException(f"{what} was accepted")

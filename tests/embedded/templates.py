"""Reads what the files in deploy/ say about a replica of an application that embeds its nodes."""

from __future__ import annotations

import re
from typing import NamedTuple

import yaml

from tests.embedded.conftest import SECRET
from tests.manual import ROOT

RESOURCES = list(yaml.safe_load_all((ROOT / "deploy/embedded-kubernetes.yaml").read_text()))
COMPOSE = yaml.safe_load((ROOT / "deploy/embedded-compose.yaml").read_text())


class Template(NamedTuple):
    """One container. host: the name by which the others reach it. probe: the port and path of its readiness."""

    host: str
    command: list[str]
    environment: dict[str, str]
    volume: str
    probe: tuple[int, str]
    grace_s: int


def pod(ordinal: int, state: str) -> Template:
    """Return a pod of the StatefulSet. state: what the operator has put into the config map."""
    [stateful] = [one for one in RESOURCES if one["kind"] == "StatefulSet"]
    spec, name = stateful["spec"]["template"]["spec"], f"{stateful['metadata']['name']}-{ordinal}"
    [container] = spec["containers"]
    sources = {"metadata.name": name, "metadata.namespace": "shop", "state": state, "secret": SECRET}
    environment: dict[str, str] = {}
    for variable in container["env"]:
        if "value" in variable:
            value = re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], variable["value"])
        else:
            [source] = variable["valueFrom"].values()
            value = sources[source.get("key") or source["fieldPath"]]
        environment[variable["name"]] = value
    [claim] = stateful["spec"]["volumeClaimTemplates"]
    [volume] = [one["mountPath"] for one in container["volumeMounts"] if one["name"] == claim["metadata"]["name"]]
    probe = container["readinessProbe"]["httpGet"]
    [port] = [one["containerPort"] for one in container["ports"] if one["name"] == probe["port"]]
    host = f"{name}.{stateful['spec']['serviceName']}.shop.svc.cluster.local"
    return Template(
        host, container["command"], environment, volume, (port, probe["path"]), spec["terminationGracePeriodSeconds"]
    )


def service(ordinal: int, state: str) -> Template:
    """Return a service of the Compose file. The operator sets CLUSTER_STATE only for the first start."""
    host, fields = list(COMPOSE["services"].items())[ordinal]
    shell = {"PAXOSKV_SECRET": SECRET} | ({"CLUSTER_STATE": state} if state == "new" else {})
    environment = {
        name: re.sub(r"\$\{(\w+):[-?](.*)\}", lambda found: shell.get(found[1], found[2]), value)
        for name, value in fields["environment"].items()
    }
    volume = dict(one.split(":") for one in fields["volumes"])[host]
    [(port, path)] = re.findall(r":(\d+)(/\w+)", fields["healthcheck"]["test"][-1])
    grace_s = int(fields["stop_grace_period"].removesuffix("s"))
    return Template(host, fields["command"], environment, volume, (int(port), path), grace_s)

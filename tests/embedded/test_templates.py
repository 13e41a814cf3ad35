"""The StatefulSet and the Compose file have what embedded replicas need.

`test_rolling_deploys` runs their containers.
"""

import re

import kubernetes_validate
import pytest

from paxoskv.node.members.auto_resize_rules import ABSENCE_WAIT_S
from paxoskv.node.server import DRAIN_TIMEOUT_S, HAND_OVER_TIMEOUT_S
from tests.embedded.templates import RESOURCES, pod, service
from tests.manual import PAGES, read

SHUTDOWN_FLAG = "--timeout-graceful-shutdown"


@pytest.mark.parametrize("state", ["new", "existing"])
@pytest.mark.parametrize("template", [pod, service])
def test_each_replica_has_a_listed_name_a_volume_a_probe_and_time_to_stop(template, state):
    replicas = [template(ordinal, state) for ordinal in range(3)]
    addresses = [f"{one.host}:7401" for one in replicas]
    for address, one in zip(addresses, replicas, strict=True):
        assert [one.environment[name] for name in ("ME", "MEMBERS", "CLUSTER_STATE")] == [
            address,
            ",".join(addresses),
            state,
        ]
        assert one.environment["DATA"].startswith(f"{one.volume}/")
        assert one.command[-2:] == ["--port", str(one.probe[0])]
        requests_s = int(one.command[one.command.index(SHUTDOWN_FLAG) + 1])
        assert one.grace_s > requests_s + ABSENCE_WAIT_S + HAND_OVER_TIMEOUT_S + DRAIN_TIMEOUT_S


def test_every_uvicorn_command_of_the_manual_stops_although_a_stream_is_open():
    commands = [command for page in PAGES for command in re.findall(r"uvicorn [\w.]+:\w+[^`\n]*", read(page))]
    assert commands
    assert [command for command in commands if SHUTDOWN_FLAG not in command] == []


def test_the_pods_start_together_and_find_each_other_before_they_are_ready():
    specs = {(one["kind"], one["metadata"]["name"]): one["spec"] for one in RESOURCES}
    stateful = specs["StatefulSet", "app"]
    peers = specs["Service", stateful["serviceName"]]
    assert (stateful["replicas"], stateful["podManagementPolicy"]) == (3, "Parallel")
    assert (peers["clusterIP"], peers["publishNotReadyAddresses"]) == ("None", True)
    assert peers["selector"] == stateful["template"]["metadata"]["labels"]


def test_kubernetes_knows_every_field():
    for resource in RESOURCES:
        kubernetes_validate.validate(resource, kubernetes_validate.latest_version(), strict=True)

"""What deploy/ holds must work with the command line and the configuration as they are."""

from __future__ import annotations

import configparser
import os
import re
import shlex
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import click
import kubernetes_validate
import pytest
import yaml

from paxoskv.cli.app import root
from paxoskv.kv.recipe_keys.queue_reports import ALARMS
from paxoskv.node.config import NodeConfig, load, settings
from paxoskv.node.runtime.exits import JOURNAL_FAILED, NOT_YET, QUARANTINED, USAGE
from scripts.deploy import machine, systemd
from scripts.deploy.files import header_blocks, manual_block
from scripts.upgrade import PREVIOUS_RELEASE
from tests.manual import read

DEPLOY = Path(__file__).parents[1] / "deploy"
EXAMPLE = DEPLOY / "node.example.toml"
DEFAULT_LINE = re.compile(r"^# (?=(\w+) = )", re.MULTILINE)
NOT_A_DEFAULT = {
    "etcd_token_s",
    "tls_revoked_keys",
    "phase2_quorum",
    "history_events_max",
    "history_bytes_max",
    "tls_cert",
    "tls_key",
    "tls_ca",
    "tls_client_ca",
}
"""Settings whose line shows a possible value, since TOML cannot write "not set"."""


class UnitParser(configparser.ConfigParser):
    """Keeps the capitals of a unit's keys."""

    def optionxform(self, optionstr: str) -> str:
        return optionstr


@pytest.fixture(scope="module")
def unit() -> configparser.ConfigParser:
    """The systemd unit."""
    unit = UnitParser(interpolation=None, delimiters=("=",), comment_prefixes=("#",))
    unit.read_string((DEPLOY / "paxoskv@.service").read_text(encoding="utf-8"))
    return unit


@pytest.fixture(scope="module")
def service(unit: configparser.ConfigParser) -> configparser.SectionProxy:
    """Its section [Service]."""
    return unit["Service"]


def test_the_unit_starts_a_command_that_exists_with_options_that_exist(service: configparser.SectionProxy) -> None:
    program, verb, *arguments = shlex.split(service["ExecStart"])
    command = root.get_command(click.Context(root), verb)
    assert Path(program).name == "paxoskv"
    assert command is not None
    known = {option for parameter in command.params for option in parameter.opts}
    assert {argument for argument in arguments if argument.startswith("-")} == {"--config", "--dir"} <= known


def test_the_unit_writes_where_it_may_and_its_bootstrap_is_a_setting(service: configparser.SectionProxy) -> None:
    unit = (DEPLOY / "paxoskv@.service").read_text(encoding="utf-8")
    assert f"--dir %S/{service['StateDirectory']}" in service["ExecStart"]
    assert f"echo {settings()['bootstrap'].variable}=true" in unit
    assert EXAMPLE.name in unit


def test_the_unit_does_not_restart_what_a_restart_cannot_heal(service: configparser.SectionProxy) -> None:
    assert service["Restart"] == "on-failure"
    assert {int(code) for code in service["RestartPreventExitStatus"].split()} == {USAGE, QUARANTINED}


def test_the_unit_is_patient_with_what_heals_by_itself(unit: configparser.ConfigParser) -> None:
    """An address that comes a minute after the boot must not meet the limit for nodes that fail again and again."""
    service, limits = unit["Service"], unit["Unit"]
    shell, option, script = shlex.split(service["ExecStopPost"])
    assert f'case "$EXIT_STATUS" in {JOURNAL_FAILED}|{NOT_YET})' in script
    waiting_s = float(script.partition("sleep ")[2].partition(";")[0]) + float(service["RestartSec"])
    assert waiting_s * int(limits["StartLimitBurst"]) > float(limits["StartLimitIntervalSec"])
    done = subprocess.run([shell, option, script], env={"EXIT_STATUS": "1"}, check=True, timeout=10)
    assert done.returncode == 0


def test_the_example_is_a_valid_configuration() -> None:
    config = load({}, {}, EXAMPLE)
    assert (config.node, sorted(config.cluster), config.bootstrap) == (1, [1, 2, 3], False)


def test_the_example_shows_every_setting_with_its_default(tmp_path: Path) -> None:
    """Taking all comment signs away changes nothing: what the comments show is what holds without them."""
    text = EXAMPLE.read_text(encoding="utf-8")
    shown = set(re.findall(r"^(?:# )?(\w+) = ", text, re.MULTILINE))
    assert shown == {setting.key for setting in settings().values()}
    spelled_out = tmp_path / "node.toml"
    spelled_out.write_text(DEFAULT_LINE.sub(lambda match: match[0] if match[1] in NOT_A_DEFAULT else "", text))
    assert load({}, {}, spelled_out) == load({}, {}, EXAMPLE)


def test_the_example_shows_a_quorum_that_suits_five_nodes() -> None:
    """The comment beside phase2_quorum gives the arithmetic for 5 nodes."""
    cluster = {node: f"127.0.0.1:{7400 + node}" for node in range(1, 6)}
    config = NodeConfig(node=1, directory=Path("node1"), cluster=cluster, phase2_quorum=2)
    assert (config.quorums.phase2, config.quorums.phase1) == (2, 4)


# Prometheus


def promtool(*arguments: str | Path, cwd: Path) -> str:
    """Return what Prometheus's own checker prints. It needs no server."""
    if shutil.which("promtool") is None:
        pytest.skip("NOT TESTED: whether Prometheus takes alerts.yml; there is no promtool (Debian: prometheus)")
    done = subprocess.run(["promtool", *arguments], cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_prometheus_takes_the_alarms_and_the_example_in_their_head(tmp_path: Path) -> None:
    alerts = (DEPLOY / "alerts.yml").read_text(encoding="utf-8")
    example = re.search(r"^#   (scrape_configs:\n(?:#   .*\n)+)", alerts, re.MULTILINE)
    assert example is not None
    authority = tmp_path / "ca.pem"
    authority.write_text("")
    scraping = example[1].replace("#   ", "").replace("/etc/prometheus/paxoskv-ca.pem", str(authority))
    (job,) = yaml.safe_load(scraping)["scrape_configs"]
    assert (job["job_name"], job["scheme"], job["tls_config"]) == ("paxoskv", "https", {"ca_file": str(authority)})
    (tmp_path / "prometheus.yml").write_text(yaml.safe_dump({"rule_files": [str(DEPLOY / "alerts.yml")]}) + scraping)
    assert f"{alerts.count('- alert: ')} rules found" in promtool("check", "config", "prometheus.yml", cwd=tmp_path)


def test_the_alert_about_queues_fires_for_each_trouble_that_the_leader_reports(tmp_path: Path) -> None:
    """The follower is cut off, so all its queues seem to stand still."""
    series = [
        {"series": f'paxoskv_server_is_leader{{job="paxoskv",instance="{node}"}}', "values": f"{leads}x20"}
        for node, leads in (("leader", 1), ("follower", 0))
    ] + [
        {"series": f'paxoskv_queues_with_items{{job="paxoskv",instance="{node}",state="{state}"}}', "values": values}
        for node, values in (("leader", "0x10 1x10"), ("follower", "1x20"))
        for state in ALARMS
    ]
    told = annotations("QueueInTrouble")
    alerts = [
        {"exp_labels": {"severity": "warning", "job": "paxoskv", "state": state}, "exp_annotations": told}
        for state in ALARMS
    ]
    checks = [
        {"eval_time": when, "alertname": "PaxoskvQueueInTrouble", "exp_alerts": expected}
        for when, expected in (("10m", []), ("15m", alerts))
    ]
    test = {
        "rule_files": [str(DEPLOY / "alerts.yml")],
        "tests": [{"interval": "1m", "input_series": series, "alert_rule_test": checks}],
    }
    (tmp_path / "test.yml").write_text(yaml.safe_dump(test))
    promtool("test", "rules", "test.yml", cwd=tmp_path)


def test_the_alarms_about_certificates_go_off_in_time(tmp_path: Path) -> None:
    """Time begins at 0 there: the certificate ends after 15 days, and the authority after 61."""
    ends = "paxoskv_tls_certificate_end_timestamp_seconds"
    series = [
        {"series": f'{ends}{{certificate="{whose}"}}', "values": f"{days * 86_400}x3000"}
        for whose, days in (("node", 15), ("authority", 61))
    ]
    checks = [
        {
            "eval_time": when,
            "alertname": name,
            "exp_alerts": [{"exp_labels": labels, "exp_annotations": told}] if told else [],
        }
        for when, name, labels, told in (
            ("12h", "PaxoskvCertificateEnds", {}, None),
            (
                "36h",
                "PaxoskvCertificateEnds",
                {"severity": "warning", "certificate": "node"},
                annotations("CertificateEnds"),
            ),
            ("12h", "PaxoskvAuthorityEnds", {}, None),
            (
                "36h",
                "PaxoskvAuthorityEnds",
                {"severity": "warning", "certificate": "authority"},
                annotations("AuthorityEnds"),
            ),
        )
    ]
    test = {
        "rule_files": [str(DEPLOY / "alerts.yml")],
        "tests": [{"interval": "1m", "input_series": series, "alert_rule_test": checks}],
    }
    (tmp_path / "test.yml").write_text(yaml.safe_dump(test))
    promtool("test", "rules", "test.yml", cwd=tmp_path)


@pytest.mark.parametrize(
    ("whose", "name"),
    [("node", "CertificateEnds"), ("authority", "AuthorityEnds"), ("later_authority", "AuthorityEnds")],
)
def test_a_certificate_of_a_day_raises_its_alert_in_the_last_quarter(tmp_path: Path, whose: str, name: str) -> None:
    """The older node beside it reports no start, so its alert fires from the beginning."""
    series = [
        {
            "series": f'paxoskv_tls_certificate_{edge}_timestamp_seconds{{certificate="{whose}",instance="{node}"}}',
            "values": f"{at_s}x1600",
        }
        for node, edge, at_s in (("new", "start", 0), ("new", "end", 86_400), ("old", "end", 86_400))
    ]
    labels = {"severity": "warning", "certificate": whose}
    checks = [
        {
            "eval_time": when,
            "alertname": f"Paxoskv{name}",
            "exp_alerts": [
                {"exp_labels": labels | {"instance": node}, "exp_annotations": annotations(name)} for node in nodes
            ],
        }
        for when, nodes in (("17h", ["old"]), ("19h", ["new", "old"]), ("25h", ["new", "old"]))
    ]
    test = {
        "rule_files": [str(DEPLOY / "alerts.yml")],
        "evaluation_interval": "1h",
        "tests": [{"interval": "1m", "input_series": series, "alert_rule_test": checks}],
    }
    (tmp_path / "test.yml").write_text(yaml.safe_dump(test))
    promtool("test", "rules", "test.yml", cwd=tmp_path)


@pytest.mark.parametrize("interval_s", [15, 60])
@pytest.mark.parametrize("is_stuck", [False, True])
def test_only_a_node_that_lags_is_reported_as_behind(tmp_path: Path, interval_s: int, is_stuck: bool) -> None:
    """Three nodes apply 5,000 slots a second, and are scraped at different moments. Node 0 may stop after 2 minutes."""

    def samples(node: int) -> str:
        last_s = 120 if is_stuck and node == 0 else 400
        offset_s = node * interval_s // 3
        return " ".join(str(5_000 * min(at_s, last_s)) if at_s % interval_s == offset_s else "_" for at_s in range(400))

    series = [
        {"series": f'paxoskv_server_proposals_{kind}_total{{job="paxoskv",instance="{node}"}}', "values": samples(node)}
        for kind in ("applied", "committed")
        for node in range(3)
    ]
    labels = {"job": "paxoskv", "instance": "0", "severity": "warning"}
    expected = [{"exp_labels": labels, "exp_annotations": annotations("NodeBehind")}] if is_stuck else []
    check = {"eval_time": "6m", "alertname": "PaxoskvNodeBehind", "exp_alerts": expected}
    test = {
        "rule_files": [str(DEPLOY / "alerts.yml")],
        "tests": [{"interval": "1s", "input_series": series, "alert_rule_test": [check]}],
    }
    (tmp_path / "test.yml").write_text(yaml.safe_dump(test))
    promtool("test", "rules", "test.yml", cwd=tmp_path)


def test_the_alerts_about_the_quota_fire_at_80_and_at_100_percent(tmp_path: Path) -> None:
    series = [
        {"series": 'paxoskv_server_quota_backend_bytes{job="paxoskv"}', "values": "100x12"},
        {"series": 'paxoskv_server_quota_used_bytes{job="paxoskv"}', "values": "79x2 80x2 100x2 10x2"},
    ]
    checks = [
        {
            "eval_time": f"{minute}m",
            "alertname": f"Paxoskv{name}",
            "exp_alerts": [
                {"exp_labels": {"job": "paxoskv", "severity": severity}, "exp_annotations": annotations(name)}
            ]
            * (minute in firing),
        }
        for name, severity, firing in (("StoreFillsUp", "warning", (5, 8)), ("StoreFull", "critical", (8,)))
        for minute in (2, 5, 8, 11)
    ]
    test = {
        "rule_files": [str(DEPLOY / "alerts.yml")],
        "tests": [{"interval": "1m", "input_series": series, "alert_rule_test": checks}],
    }
    (tmp_path / "test.yml").write_text(yaml.safe_dump(test))
    promtool("test", "rules", "test.yml", cwd=tmp_path)


@pytest.mark.parametrize(
    ("name", "used", "limit"),
    [
        ("ManyWatches", "mvcc_watchers", "mvcc_watchers_max"),
        ("ManyConnections", "network_client_connections", "network_connections_max"),
        ("ManyConnections", "network_grpc_connections", "network_connections_max"),
    ],
)
def test_a_limit_of_a_node_raises_its_alert_from_80_percent_on(
    tmp_path: Path, name: str, used: str, limit: str
) -> None:
    idle = {"network_client_connections": "1x9", "network_grpc_connections": "1x9"}
    values = idle | {used: "79x2 80x2 10x2", limit: "100x9"}
    series = [{"series": f'paxoskv_{metric}{{instance="a"}}', "values": text} for metric, text in values.items()]
    fired = {"exp_labels": {"instance": "a", "severity": "warning"}, "exp_annotations": annotations(name)}
    checks = [
        {"eval_time": when, "alertname": f"Paxoskv{name}", "exp_alerts": expected}
        for when, expected in (("2m", []), ("5m", [fired]), ("8m", []))
    ]
    test = {"interval": "1m", "input_series": series, "alert_rule_test": checks}
    (tmp_path / "test.yml").write_text(yaml.safe_dump({"rule_files": [str(DEPLOY / "alerts.yml")], "tests": [test]}))
    promtool("test", "rules", "test.yml", cwd=tmp_path)


def annotations(alert: str) -> dict[str, str]:
    """Return what an alarm says."""
    (group,) = yaml.safe_load((DEPLOY / "alerts.yml").read_text(encoding="utf-8"))["groups"]
    return next(rule["annotations"] for rule in group["rules"] if rule["alert"] == f"Paxoskv{alert}")


# Containers


def started(arguments: list[str], environment: dict[str, str]) -> NodeConfig:
    """Return the configuration that `paxoskv node` would have; arguments: all after `paxoskv`."""
    assert arguments[0] == "node"
    command = root.get_command(click.Context(root), "node")
    flags = dict(command.make_context("node", arguments[1:]).params)
    assert flags.pop("file") is None
    return load(flags, environment)


def test_the_composed_nodes_have_valid_configurations_that_agree() -> None:
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text(encoding="utf-8"))["services"]
    del services["backup"]
    configs = {}
    for name, service in services.items():
        environment = service["environment"] | {"PAXOSKV_BOOTSTRAP": "false"}
        configs[name] = started(shlex.split(service["command"]), environment)
        published = {f"0.0.0.0:{inner}": outer for outer, inner in (one.rsplit(":", 1) for one in service["ports"])}
        assert configs[name].advertise_client == published[configs[name].listen_client]
        assert configs[name].advertise_http == published[configs[name].listen_http]
        assert all(outer.startswith("127.0.0.1:") for outer in published.values()), "anybody who connects can write"
    assert [config.node for config in configs.values()] == [1, 2, 3]
    assert all(service["mem_limit"] == service["memswap_limit"] for service in services.values())
    assert {name: f"{name}:7400" for name in configs} == dict(
        zip(configs, configs["node1"].cluster.values(), strict=True)
    )
    assert len({config.cluster_id for config in configs.values()}) == 1


def manifest() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text(encoding="utf-8")))


@pytest.fixture(scope="module")
def resources() -> dict[str, dict[str, Any]]:
    """The resources of the nodes themselves, by kind."""
    return {document["kind"]: document for document in manifest() if document["metadata"]["name"] == "paxoskv"}


def test_kubernetes_knows_every_field(resources) -> None:
    assert resources.keys() == {"Service", "PodDisruptionBudget", "StatefulSet"}
    for version in ("1.27", kubernetes_validate.latest_version()):
        for resource in manifest():
            kubernetes_validate.validate(resource, version, strict=True)


@pytest.mark.parametrize("name", ["kubernetes.yaml", "embedded-kubernetes.yaml"])
def test_every_pod_fits_into_a_strict_namespace(name: str) -> None:
    """`python -m scripts.deploy kubernetes` lets the real API server judge that."""
    specs = [one["spec"] for one in yaml.safe_load_all((DEPLOY / name).read_text(encoding="utf-8"))]
    templates = [spec.get("jobTemplate", {}).get("spec", spec).get("template") for spec in specs]
    memory = {}
    for pod in (template["spec"] for template in templates if template):
        assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        for container in (*pod.get("initContainers", ()), *pod["containers"]):
            memory[container["name"]] = container["resources"]["limits"]["memory"]
            assert container["resources"]["requests"]["memory"] == memory[container["name"]]
    assert memory["backup"] == memory["restore"] == memory.get("node", memory.get("app"))


def test_a_pod_has_a_temporary_directory_on_disk_for_backups(resources) -> None:
    pod = resources["StatefulSet"]["spec"]["template"]["spec"]
    assert {"name": "tmp", "mountPath": "/tmp"} in pod["containers"][0]["volumeMounts"]
    assert {"name": "tmp", "emptyDir": {}} in pod["volumes"]


@pytest.mark.parametrize("ordinal", range(3))
def test_each_pod_starts_its_own_node(resources, ordinal, tmp_path) -> None:
    """The command is run by a real shell, with a paxoskv that only prints its arguments."""
    template = resources["StatefulSet"]["spec"]["template"]["spec"]
    container = template["containers"][0]
    stand_in = tmp_path / "paxoskv"
    stand_in.write_text('#!/bin/sh\nprintf "%s\\n" "$@"\n')
    stand_in.chmod(0o700)
    pod = {"HOSTNAME": f"paxoskv-{ordinal}", "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    printed = subprocess.run(
        [*container["command"], *container["args"]], env=pod, check=True, capture_output=True, text=True
    )
    config = started(printed.stdout.splitlines(), {item["name"]: item.get("value", "") for item in container["env"]})
    assert config.node == ordinal + 1
    assert config.cluster[config.node] == f"paxoskv-{ordinal}.paxoskv:7400"
    assert len(config.cluster) == resources["StatefulSet"]["spec"]["replicas"]
    assert config.tls_cert == Path("/certs/node-any.pem")
    assert config.tls_client_auth == "required", "without a certificate, the HTTP port serves only probes and metrics"
    assert config.rejoin
    assert container["resources"]["limits"]["memory"] == container["resources"]["requests"]["memory"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    listening = (config.listen_client, config.listen_peer, config.listen_http)
    assert [address.rpartition(":")[2] for address in listening] == [str(port) for port in ports.values()]
    assert ports == {port["name"]: port["port"] for port in resources["Service"]["spec"]["ports"]}


def test_clients_are_given_the_address_of_every_pod(resources) -> None:
    header = (DEPLOY / "kubernetes.yaml").read_text(encoding="utf-8")
    pods = range(resources["StatefulSet"]["spec"]["replicas"])
    assert f"PAXOSKV_ENDPOINTS={','.join(f'paxoskv-{pod}.paxoskv:7300' for pod in pods)}\n" in header


def test_no_image_comes_from_a_public_registry(resources) -> None:
    """Somebody else may give theirs our name. "localhost" is no registry that anybody can publish to."""
    containers = resources["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text(encoding="utf-8"))["services"].values()
    images = {one["image"].partition(":")[0] for one in (*containers, *services)}
    assert images == {"localhost/paxoskv"}
    assert {one["imagePullPolicy"] for one in containers} == {"IfNotPresent"}
    assert {one["pull_policy"] for one in services} == {"never"}
    for file in ("Containerfile", "compose.yaml", "kubernetes.yaml"):
        assert "build -t localhost/paxoskv " in (DEPLOY / file).read_text(encoding="utf-8")


def test_the_image_copies_what_its_build_needs() -> None:
    """`pip install .` needs the files that pyproject.toml names."""
    lines = (DEPLOY / "Containerfile").read_text(encoding="utf-8").splitlines()
    copied = {
        source for line in lines if line.startswith("COPY ") and "--from" not in line for source in line.split()[1:-1]
    }
    build = tomllib.loads((DEPLOY.parent / "pyproject.toml").read_text(encoding="utf-8"))
    wheel = build["tool"]["hatch"]["build"]["targets"]["wheel"]
    needed = {
        *(pattern.split("/")[1] for pattern in wheel["include"]),
        *wheel["force-include"],
        build["project"]["readme"],
        *build["project"]["license-files"],
        build["tool"]["hatch"]["build"]["hooks"]["custom"]["path"],
    }
    assert copied == {"pyproject.toml", *needed}


def test_the_image_runs_any_command() -> None:
    """Also those that take an extra of the package, but for the tests of others."""
    installed = re.search(r"pip install .*'\.\[(.*)\]'", (DEPLOY / "Containerfile").read_text(encoding="utf-8"))
    extras = tomllib.loads((DEPLOY.parent / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    assert installed is not None
    assert set(installed[1].split(",")) == extras["optional-dependencies"].keys() - {
        "core-tests",
        "dev",
        "mutants",
        "otel",  # Only a program can pass a tracer provider.
        "testing",
    }


def test_the_image_the_unit_and_the_manual_name_the_python_that_the_package_requires() -> None:
    """A distribution's `python3` may be older."""
    required = tomllib.loads(read("pyproject.toml"))["project"]["requires-python"].removeprefix(">=")
    assert f"ARG BASE=docker.io/library/python:{required}-slim\n" in read("deploy/Containerfile")
    for name in ("deploy/paxoskv@.service", "docs/deployment.md", "docs/operations.md"):
        assert set(re.findall(r"python(\S*) -m venv", read(name))) == {required}, name
    assert required == machine.PYTHON


def test_the_manual_installs_with_the_command_of_the_unit_that_the_trials_run() -> None:
    command = header_blocks(read("deploy/paxoskv@.service"))[0].splitlines()[0]
    assert command in manual_block(*systemd.FROM_THE_MANUAL["install.sh"]).splitlines()


def test_the_trials_find_their_blocks_in_the_manual() -> None:
    for page, words in (*systemd.FROM_THE_MANUAL.values(), *systemd.UPGRADE.values()):
        assert words in manual_block(page, words)


def test_the_manual_builds_the_last_release_for_a_rollback() -> None:
    command = manual_block(*systemd.UPGRADE["build-earlier.sh"])
    assert f'@{PREVIOUS_RELEASE[:8]}"' in command


def test_the_trial_in_namespaces_says_what_it_lacks_before_it_makes_anything() -> None:
    """Root, or here paxoskv: what it does then takes more than a test may ask for."""
    script = DEPLOY / "try-network.sh"
    done = subprocess.run([script], env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}, capture_output=True, text=True)
    assert done.returncode == 2
    assert re.fullmatch(r"try-network: [^\n]*(root|in PATH|needs Linux)[^\n]*\n", done.stderr), done.stderr

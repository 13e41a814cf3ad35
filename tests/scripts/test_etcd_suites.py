"""`make etcd` notices what it is there to notice."""

import tomllib

import pytest
from click.testing import CliRunner

from scripts.etcd import __main__ as suites
from scripts.etcd.python_suites import read_junit
from scripts.etcd.run import EXPECTED, surprises


@pytest.mark.parametrize(
    ("outcome", "expected", "lines"),
    [
        ("passed", set(), []),
        ("failed", {"b"}, []),
        ("failed", set(), ["b: failed"]),
        ("passed", {"b"}, ["b: passed, but is listed in expected_failures.toml"]),
        ("skipped", {"b"}, ["b: skipped, but is listed in expected_failures.toml"]),
        ("passed", {"c"}, ["c: not found, but is listed in expected_failures.toml"]),
    ],
)
def test_failures_are_compared_with_the_list_both_ways(outcome, expected, lines):
    assert surprises({"a": "passed", "b": outcome}, expected) == lines


def test_a_suite_that_skips_every_test_fails(monkeypatch, tmp_path):
    """The suite of etcd3gw does that when it cannot reach the server."""
    monkeypatch.setattr(suites, "BUILD", tmp_path)
    monkeypatch.setitem(suites.SUITES, "etcd3gw", lambda run: {"a": "skipped"})
    result = CliRunner().invoke(suites.main, ["etcd3gw"])
    assert result.exit_code == 1
    assert "no test ran" in result.output


def test_a_missing_program_is_skipped_visibly(monkeypatch, tmp_path):
    monkeypatch.setattr(suites, "BUILD", tmp_path)
    result = CliRunner().invoke(suites.main, ["etcdctl"], env={"PATH": str(tmp_path)})
    assert result.exit_code == 0
    assert result.output == "etcdctl: SKIPPED: etcdctl is not in the PATH; on Debian: apt install etcd-client\n"


def test_an_error_in_a_fixture_counts_as_a_failure():
    cases = [f'<testcase classname="m.C" name="{tag}"><{tag}/></testcase>' for tag in ("error", "skipped", "other")]
    outcomes = read_junit(f"<testsuite>{''.join(cases)}</testsuite>")
    assert outcomes == {"C.error": "failed", "C.skipped": "skipped", "C.other": "passed"}


def test_every_expected_failure_has_a_reason_and_a_known_suite():
    for group in tomllib.loads(EXPECTED.read_text())["failure"]:
        assert group.pop("reason")
        assert set(group) <= set(suites.SUITES)

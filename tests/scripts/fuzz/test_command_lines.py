"""Inputs that the fuzzer of command lines has found are refused with their cause, within limits of time and memory."""

from __future__ import annotations

import json

import pytest

from paxoskv.cli.common.failures import BUG, DONE, USAGE
from scripts.fuzz.command_lines import confined
from scripts.fuzz.confinement import ENDLESS, ENDLESS_LINES, ENDLESS_UTF_16, HUGE, LONG_BLOCK, STANDARD_INPUT, Case

DIGITS = "9" * 400
TOO_LARGE, NO_LINES = "more than 16 MiB", "line 1: more than 256 MiB"


@pytest.fixture(scope="module")
def run():
    with confined() as (_, _, run_case):
        yield lambda line, files: run_case(Case(line.split(), {}, files))


def history(**fields):
    return json.dumps({"process": 0, "type": "invoke", "f": "get", "key": "a", "time": 1, **fields})


REFUSALS = {
    "a setting": ("node --config file", {"file": f"heartbeat_s = {DIGITS}"}, "heartbeat_s must be a number of seconds"),
    "a time": ("check file", {"file": history(time=int(DIGITS))}, "time is too large"),
    "a step": ("check file", {"file": history(f="txn", key=None, value={"then": [[[], "a"]]})}, "a step of a txn is"),
    "a member": (f"member remove {DIGITS}", {}, "must fit into 64 bits"),
    "a quorum": (f"member quorum {1 << 64}", {}, "must fit into 64 bits"),
    "seeds": (f"simulate --seeds {DIGITS}", {}, "Invalid value for '--seeds'"),
    "an interval": ("top --interval 1e308", {}, "Invalid value for '--interval'"),
    "a time zone": (f"lock --cron @daily --timezone {'a/' * 1000}a job true", {}, "there is no time zone"),
    "an endless configuration": ("node --config file", {"file": ENDLESS}, TOO_LARGE),
    "a huge configuration": ("node --config file", {"file": HUGE}, TOO_LARGE),
    "a huge CA": ("get key --ca file", {"file": HUGE}, TOO_LARGE),
    "an endless CA": ("get key --ca file", {"file": ENDLESS}, TOO_LARGE),
    "endless lines as a CA": ("get key --ca file", {"file": ENDLESS_LINES}, TOO_LARGE),
    "endless lines as a key": ("get key --ca a --cert a --key file", {"a": "", "file": ENDLESS_LINES}, TOO_LARGE),
    "endless lines as etcd's CA": ("import --from-etcd 127.0.0.1:1 --etcd-ca file", {"file": ENDLESS_LINES}, TOO_LARGE),
    "endless lines as etcd's key": (
        "import --from-etcd 127.0.0.1:1 --etcd-cert a --etcd-key file",
        {"a": "", "file": ENDLESS_LINES},
        TOO_LARGE,
    ),
    "a long block as a CA": ("get key --ca file", {"file": LONG_BLOCK}, "is not an intact certificate"),
    "an endless history in UTF-16": ("check file", {"file": ENDLESS_UTF_16}, "line 1"),
    "an endless certificate": ("certs show file", {"file": ENDLESS}, TOO_LARGE),
    "a huge local cluster": ("cluster status", {".paxoskv/cluster.json": HUGE}, TOO_LARGE),
    "a nested plan": ("simulate --replay file", {"file": "[" * 100_000}, "cannot be replayed"),
    "an endless backup": ("restore /dev/zero", {}, "not a"),
    "an endless plan": ("simulate --replay file", {"file": ENDLESS}, TOO_LARGE),
    "a huge history": ("check file", {"file": HUGE}, NO_LINES),
    "a huge script": ("shell", {STANDARD_INPUT: HUGE}, NO_LINES),
    "a huge transaction": ("txn --interactive", {STANDARD_INPUT: HUGE}, NO_LINES),
}


@pytest.mark.parametrize("name", REFUSALS)
def test_a_bad_input_is_refused_with_its_cause(run, name):
    line, files, cause = REFUSALS[name]
    code, errors = run(line, files)
    assert code == USAGE, errors
    assert cause in errors.splitlines()[-1]


def test_an_endless_script_in_utf_16_ends_at_its_first_wrong_line(run):
    code, errors = run("shell", {STANDARD_INPUT: ENDLESS_UTF_16})
    assert code == USAGE, errors
    assert "line 1 ended" in errors


def test_a_file_that_a_command_only_comes_across_does_not_stop_it(run):
    assert run("put a b", {".paxoskv/cluster.json": "[" * 100_000, ".config/paxoskv/logins.json": HUGE}).code == DONE


def test_a_huge_limit_of_a_sorted_range_is_no_limit(run):
    assert run("put sorted value", {}).code == DONE
    assert run(f"range sorted --limit {1 << 63} --sort-by version --created-since 1", {}).code == DONE


def test_a_command_that_waits_has_taken_its_input(run):
    assert run("watch key", {}).code == DONE


def test_a_case_that_cannot_be_set_up_is_reported(run):
    code, errors = run("get key", {"a": "", "a/b": ""})
    assert (code, "FileExistsError" in errors) == (BUG, True)


@pytest.mark.parametrize("quote", ["", '"'])
def test_a_word_in_a_script_may_be_as_long_as_a_value_and_a_longer_one_is_refused(run, quote):
    assert run("shell", {STANDARD_INPUT: f"put long {quote}{'x' * (1 << 20)}{quote}\n"}).code == DONE
    code, errors = run("shell", {STANDARD_INPUT: f"put long {quote}{'x' * (16 << 20)}{quote}\n"})
    assert code == USAGE, errors
    assert "in a value" in errors


def test_a_huge_quoted_word_in_a_transaction_is_refused(run):
    code, errors = run("txn -i", {STANDARD_INPUT: f'\nput long "{"x" * (15 << 20)}"\n\n\n'})
    assert code == USAGE, errors


@pytest.mark.parametrize("piece", ["://", "paxoskv:/"])
def test_a_huge_stray_word_that_resembles_urls_is_refused(run, piece):
    code, errors = run("shell", {STANDARD_INPUT: f"get a {piece * (1 << 18)}\n"})
    assert code == USAGE, errors[:200]

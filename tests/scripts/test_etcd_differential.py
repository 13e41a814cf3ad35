"""The differential suite allows what the manual lists and nothing else, and its programs use every option."""

import re
from pathlib import Path

import pytest

from paxoskv.etcd import messages as m, methods
from paxoskv.grpc.protobuf import Message, fields_of
from scripts.etcd.differential.allowed import ALLOWED, explanation
from scripts.etcd.differential.comparison import Case
from scripts.etcd.differential.generator import Generator, Step, Watching

MANUAL = Path(__file__).parents[2] / "docs/etcd.md"
RARE = Path(__file__).parents[2] / "scripts/etcd/differential/differences.txt"
DENIED = {"error": "PERMISSION_DENIED: etcdserver: permission denied"}
NOT_FOUND = {"error": "NOT_FOUND: etcdserver: requested lease not found"}


def test_the_allowed_differences_are_those_of_the_manual():
    section = MANUAL.read_text().partition("\n## What differs\n")[2].partition("\n## ")[0]
    entries = re.findall(r"^- (.*)", section + RARE.read_text(), re.MULTILINE)
    found = [next((words for words in ALLOWED if one.startswith(words)), one) for one in entries]
    assert sorted(found) == sorted(ALLOWED)


@pytest.mark.parametrize(
    ("method", "etcd", "paxoskv", "field"),
    [
        (methods.RANGE, {"kvs": [{"version": 1}]}, {"kvs": [{"version": 2}]}, "kvs.0.version"),
        (methods.RANGE, {"kvs": [{"version": 1}]}, {"kvs": []}, "kvs"),
        (methods.PUT, {"header": {"revision": 1}}, {"header": {"revision": 2}}, "header.revision"),
        (methods.PUT, DENIED, {}, "error"),
        (methods.PUT, DENIED, NOT_FOUND, "error"),
        (methods.TXN, {}, DENIED, "error"),
        (methods.LEASES, DENIED, {"leases": []}, "error"),
        (methods.LEASES, {"leases": [{"ID": 1}]}, {"leases": [{"ID": 2}]}, "leases.0.ID"),
        (methods.REVOKE, DENIED, NOT_FOUND, "error"),
        (methods.TIME_TO_LIVE, {"TTL": 599}, {"TTL": 500}, "TTL"),
    ],
)
def test_a_wrong_answer_is_not_allowed(method, etcd, paxoskv, field):
    case = Case(Step("alice", method, method.request()), etcd, paxoskv)
    assert case.fields() == [field]
    assert explanation(case, field) is None


def requests_of(seed):
    for step in Generator(seed, True, lambda: 50).program(1000):
        yield from step.watches if isinstance(step, Watching) else [step.request]


def fields_set_in(value):
    if isinstance(value, list):
        for one in value:
            yield from fields_set_in(one)
    elif isinstance(value, Message):
        for name in value.__struct_fields__:
            if inner := getattr(value, name):
                yield type(value), name
                yield from fields_set_in(inner)


def test_a_seed_decides_its_program_and_programs_set_every_field():
    requests = list(requests_of(1))
    assert requests == list(requests_of(1))
    used = set(fields_set_in(requests))
    kinds = (m.RangeRequest, m.PutRequest, m.DeleteRangeRequest, m.Compare, m.RequestOp, m.WatchCreateRequest)
    assert {(kind, field.name) for kind in kinds for field in fields_of(kind)} <= used

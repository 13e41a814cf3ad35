"""A certificate is reported when less than its threshold and less than a quarter of its lifetime are left."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from paxoskv.client_config.access import Access
from paxoskv.diagnosis.certificates import own_problems, problems
from paxoskv.diagnosis.survey import Survey
from paxoskv.net.tls.certificate_lifetimes import DAY_S
from tests.certificates import CLIENT, SERVER, Company
from tests.diagnosis.rows import answering


@pytest.mark.parametrize(
    ("whose", "start", "end", "what"),
    [
        ("node", 0, 1, None),
        ("node", -0.74, 0.26, None),
        ("node", -0.76, 0.24, "The certificate of node 1 expires in 5 hours"),
        ("node", -1, 0.01, "The certificate of node 1 expires within an hour"),
        ("node", -1, -0.01, "The certificate of node 1 has expired"),
        ("node", -334, 31, None),
        ("node", -336, 29, "The certificate of node 1 expires in 29 days"),
        ("authority", -1, 6, None),
        ("authority", -6, 1, "A CA expires in 1 day, which invalidates all its certificates"),
        ("authority", -3000, 61, None),
        ("later_authority", -3000, 59, "A CA expires in 59 days, which invalidates all its certificates"),
    ],
)
def test_a_lifetime_decides_by_the_clock_of_its_node(whose: str, start: float, end: float, what: str | None) -> None:
    lifetimes = {whose: {"start_s": start * DAY_S, "end_s": end * DAY_S}}
    row = answering(1, time_s=0.0, certificate_lifetimes=lifetimes)
    assert [problem.what for problem in problems(Survey((row,)))] == ([what] if what else [])


@pytest.mark.parametrize("lifetimes", [None, "soon", {"node": {"end_s": 1.0}}])
def test_without_readable_lifetimes_nothing_is_reported(lifetimes: object) -> None:
    row = answering(1, time_s=0.0, certificate_lifetimes=lifetimes)
    assert not list(problems(Survey((row,))))


@pytest.mark.parametrize(
    ("usage", "own", "intermediate", "what"),
    [
        (CLIENT, (0, 1), (0, 7), None),
        (CLIENT, (-364, 1.5), (0, 7), "The client certificate {} expires in 1 day"),
        (CLIENT, (-364, -1), (0, 7), "The client certificate {} has expired"),
        (CLIENT, (0, 365), (-700, 5.5), "A CA in {} expires in 5 days"),
        (SERVER, (0, 365), (0, 7), "The client certificate {} cannot be used"),
    ],
)
def test_a_client_checks_its_own_file_whoever_has_issued_it(tmp_path: Path, usage, own, intermediate, what) -> None:
    company = Company(tmp_path / "clients")
    company.issue("middle", "CN=middle", days=intermediate)
    files = company.issue("ana", "CN=ana", usage, by="middle", days=own, chain=["middle"])
    access = Access(*map(str, files._replace(ca=Company(tmp_path / "nodes").directory / "root.pem")))
    assert [one.what for one in own_problems(access, time.time())] == ([what.format(files.cert)] if what else [])


def test_a_key_that_came_through_a_pipe_is_not_read_again(tmp_path: Path) -> None:
    files = Company(tmp_path).issue("ana", "CN=ana", CLIENT)
    assert not list(own_problems(Access(str(files.ca), str(files.cert), os.devnull), time.time()))

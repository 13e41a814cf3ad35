"""top: a sample in words for people, and one document a line for programs."""

from __future__ import annotations

import json

from paxoskv.cli.diagnose.top import lines
from paxoskv.diagnosis.survey import Survey
from tests.cli.conftest import Shell
from tests.cli.statuses import play
from tests.diagnosis.rows import answering, gone


def test_a_sample_tells_rates_times_and_what_is_wrong() -> None:
    busy = {"writes_per_s": 1234.5, "write_p50_ms": 0.512, "write_p99_ms": 3.0, "disk_bytes": 12_300_000, "keys": 7}
    heading, rates, _, names, leader, old, silent, _, problem = lines(
        Survey((answering(1, **busy), answering(2), gone(3)))
    )
    assert heading == "It works, with one thing to look at: node 1 leads, 2 of 3 nodes answer"
    assert rates == "1,234 writes/s, 0 reads/s, 7 keys, revision 0"
    assert names.split()[:2] == ["NODE", "ROLE"]
    assert "0.512/3" in leader
    assert "12.3 MB" in leader
    assert set(old.split()[2:]) == {"-"}, "an older node tells less"
    assert silent.startswith("127.0.0.1:7303  silent")
    assert problem == "warning: The node at 127.0.0.1:7303 does not answer"


async def test_top_prints_one_json_sample_per_line_or_plain_text(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    outcome = await shell("top", "-o", "json", "--limit", "2", "--interval", "0.1")
    samples = [json.loads(line) for line in outcome.out.splitlines()]
    assert (outcome.code, [one["leader"] for one in samples]) == (0, [1, 1])
    assert samples[0]["time"] < samples[1]["time"]
    outcome = await shell("top", "--limit", "1")  # Without a terminal, `top` prints plain text.
    assert outcome.out.startswith(b"All is well: node 1 leads, 3 of 3 nodes answer\n")

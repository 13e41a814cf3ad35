"""`python -m scripts.measure growth`: its units, its counts and its verdict."""

from __future__ import annotations

import json
from contextlib import nullcontext

import click
import pytest
from click.testing import CliRunner

import paxoskv
from scripts.measure import growth, growth_units
from scripts.measure.__main__ import main
from scripts.measure.growth_units import RECIPES, Recipe

COST = {"requests": 4, "writes": 2, "bytes": 1000, "leader_us": 300}


def row_with(**aged):
    return growth.Row("Lock", 5, 10_000, COST, COST | aged)


@pytest.mark.parametrize("count", growth.COUNTS)
def test_a_count_may_grow_by_half_and_no_more(count):
    assert not list(growth.excesses([row_with(**{count: 1.5 * COST[count]})]))
    [excess] = growth.excesses([row_with(**{count: 1.51 * COST[count]})])
    assert excess.startswith(f"Lock with 5 workers: {count} ")


def test_processor_time_is_shown_but_not_judged():
    rows = [row_with(leader_us=3000)]
    assert not list(growth.excesses(rows))
    head, _, line = ([cell.strip() for cell in line.split("|")] for line in growth.markdown(rows).splitlines())
    assert line[head.index("leader's µs")] == "300 → 3,000"


def test_a_missing_metric_is_not_taken_for_zero():
    with pytest.raises(click.ClickException, match="no series for writes, bytes"):
        growth.counts_in('paxoskv_server_client_requests_total{kind="get",outcome="ok"} 3\n')


@pytest.mark.parametrize("name", RECIPES)
async def test_each_unit_of_a_recipe_changes_the_store(name, paxoskv_node, monkeypatch):
    monkeypatch.setattr(growth_units, "PERIOD_S", 0.25)
    endpoints = paxoskv_node.endpoints
    async with paxoskv.connect(endpoints) as one, paxoskv.connect(endpoints) as other:
        async with RECIPES[name].start([one, other]) as batch:
            before = (await one.sync()).revision
            await batch(range(2))
        assert (await one.sync()).revision >= before + 2


@pytest.mark.linux
@pytest.mark.cluster
def test_the_command_counts_real_requests_and_fails_for_a_recipe_that_grows_with_age(monkeypatch, tmp_path):
    batches = []

    def start(clients):
        async def batch(numbers):
            batches.append(numbers)
            for number in numbers:
                await clients[0].put(f"litter/{number}", bytes(1000))
                await clients[0].range("litter/")

        return nullcontext(batch)

    monkeypatch.setitem(RECIPES, "Lock", Recipe(start, sample=10, warm_up=3))
    arguments = ["growth", "--recipe=Lock", "--workers=2", "--workers=3", "--units=40", f"--dir={tmp_path}", "-ojson"]
    result = CliRunner().invoke(main, arguments, catch_exceptions=False)
    assert result.exit_code == 1
    for workers, row in zip((2, 3), json.loads(result.stdout)["rows"], strict=True):
        assert f"Lock with {workers} workers: bytes" in result.stderr
        assert (row["workers"], row["age"], row["new"]["writes"], row["aged"]["writes"]) == (workers, 40, 1, 1)
        assert row["new"]["requests"] >= 2
        assert row["new"]["leader_us"] > 0
    assert batches.count(range(3, 13)) == 2, "each new store is warmed up before its sample"
    assert list(tmp_path.iterdir()) == []

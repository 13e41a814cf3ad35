"""Scripts that run at the same time must not give the same port to their clusters."""

import click
import pytest

from scripts import cluster


def test_a_reserved_port_is_not_given_out_again_although_no_node_listens_on_it(monkeypatch):
    with cluster.reserved_base(3) as base:
        monkeypatch.setattr(cluster, "BASE_PORTS", [base + 2] * 100)
        with pytest.raises(click.ClickException, match="no free block"):
            cluster.free_base(1)

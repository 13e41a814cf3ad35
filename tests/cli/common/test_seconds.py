"""Every option that takes seconds also takes a time with a unit."""

import math
from fractions import Fraction

import click
import pytest
from hypothesis import given, strategies as st

from paxoskv.cli.app import COMMANDS, root
from paxoskv.cli.common.options import Seconds
from paxoskv.cli.data.txn.text_parser import parse
from paxoskv.internal.durations import parse_seconds
from paxoskv.node.config import ConfigError, given as given_settings, settings


@pytest.mark.parametrize(
    ("text", "seconds"), [("5s", 5), ("2m", 120), ("1h", 3600), ("1.1h", 3960), ("250ms", 0.25), (" 1h30m\n", 5400)]
)
def test_a_time_with_a_unit_is_read(text, seconds):
    assert Seconds(0).convert(text, None, None) == seconds


@pytest.mark.parametrize("text", ["5", " 5\n", "+5", ".5", "5.", "1e3", "1_000", "inf", "٥", "1e-12"])
def test_a_plain_number_means_what_it_means_in_python(text):
    assert Seconds(0).convert(text, None, None) == float(text)


@pytest.mark.parametrize("text", ["", "s", "nan", "5x", "5 m", "1h30", "-5s", "2M", "1d"])
def test_anything_else_is_refused_with_examples(text):
    with pytest.raises(click.BadParameter, match="5s, 2m or 1h"):
        Seconds().convert(text, None, None)


def test_the_bounds_hold_for_a_time_with_a_unit():
    with pytest.raises(click.BadParameter, match="not in the range"):
        Seconds(0, 60).convert("2m", None, None)


@given(st.text("0123456789.smh e-", max_size=400))
def test_any_text_is_a_number_or_is_refused(text):
    try:
        seconds = Seconds(0, 1e9).convert(text, None, None)
    except click.BadParameter:
        return
    assert math.isfinite(seconds)
    assert set(text) & set("smh") or seconds == float(text)


@given(
    st.lists(st.tuples(st.integers(0, 999), st.integers(0, 999), st.sampled_from(["ms", "s", "m", "h"])), min_size=1)
)
def test_the_parts_of_a_time_add_up(parts):
    units_s = {"ms": Fraction(1, 1000), "s": 1, "m": 60, "h": 3600}
    text = "".join(f"{whole}.{rest}{unit}" for whole, rest, unit in parts)
    exact = sum(Fraction(f"{whole}.{rest}") * units_s[unit] for whole, rest, unit in parts)
    assert parse_seconds(text) == pytest.approx(exact, rel=1e-13)


def test_a_tiny_time_does_not_become_zero():
    """To `touch`, zero means never."""
    assert parse_seconds("0.0000000001s") == 1e-10


@pytest.mark.parametrize("line", ["put k v --ttl {}", "incr k --ttl={}"])
def test_a_line_of_a_transaction_takes_a_unit(line):
    with_unit, plain, other = (parse(f"then\n{line.format(ttl)}".encode()) for ttl in ("2m", "120", "2"))
    assert with_unit == plain != other


def test_no_option_takes_seconds_through_another_type():
    def parameters(command):
        yield from command.params
        for inner in getattr(command, "commands", {}).values():
            yield from parameters(inner)

    commands = (root.get_command(click.Context(root), name) for name in COMMANDS if name != "node")
    times = [
        one
        for command in commands
        for one in parameters(command)
        if one.name.endswith(("_s", "seconds")) or isinstance(one.type, click.types.FloatParamType)
    ]
    assert times
    assert [one.opts for one in times if not isinstance(one.type, Seconds)] == []


def test_the_flags_and_variables_of_a_node_take_units_for_times_only():
    values = given_settings({"scrub_s": "2h", "lease_ttl_s_min": "1s"}, {"PAXOSKV_HEARTBEAT_S": "20ms"})
    assert values == {"scrub_s": 7200, "lease_ttl_s_min": 1, "heartbeat_s": 0.02}
    assert [one.key for one in settings().values() if one.is_time != (one.kind is float)] == ["clock_drift_max"]
    with pytest.raises(ConfigError, match="clock_drift_max must be a number from"):
        given_settings({"clock_drift_max": "10ms"}, {})

"""Which stored values are in use while some are invalid, and which key is blamed, for given histories."""

import dataclasses

import pytest

from paxoskv.client.recipes.settings import last_valid_values
from paxoskv.client.recipes.settings.fields import Fields, Invalid
from paxoskv.client.recipes.settings.last_valid_values import Stored


@dataclasses.dataclass
class Config:
    cert: int = 1
    key: int = 1
    low: int = 1
    high: int = 10
    workers: int = 1
    name: str = ""

    def __post_init__(self):
        if self.cert != self.key or self.low > self.high or self.workers < 1:
            raise ValueError("wrong")


FIELDS = Fields(Config)


def replayed(history):
    """Return the choice of a running replica and the keys after `low=2,high=3 low=`, which are two revisions."""
    stored = Stored({}, {}, 0)
    choice = last_valid_values.valid(FIELDS, stored)
    for revision, text in enumerate(history.split(), start=1):
        writes = {key: value.encode() or None for key, value in (write.split("=") for write in text.split(","))}
        values = last_valid_values.with_writes(stored.values, writes)
        stored = Stored(values, {key: revision if key in writes else stored.modified[key] for key in values}, revision)
        choice = last_valid_values.advance(FIELDS, choice, stored)
    return choice, stored


@pytest.mark.parametrize(
    ("history", "settings", "held", "blamed"),
    [
        ("low=x,name=a high=5", Config(high=5), {"low": 1, "name": 1}, ["low"]),
        ("low=x,name=a low=", Config(name="a"), {}, []),
        ("low=x high=y", Config(), {"low": 1, "high": 2}, ["high", "low"]),
        ("low=x workers=0", Config(), {"low": 1, "workers": 2}, ["low", "workers"]),
        ("workers=x low=20 high=30", Config(low=20, high=30), {"workers": 1}, ["workers"]),
        ("workers=x cert=2 key=2", Config(2, 2), {"workers": 1}, ["workers"]),
        (
            "name=a,high=x workers=0 cert=2 key=2",
            Config(2, 2),
            {"name": 1, "high": 1, "workers": 2},
            ["high", "workers"],
        ),
        ("workers=0 cert=2 low=20 high=30", Config(low=20, high=30), {"workers": 1, "cert": 2}, [None]),
        ("low=20,high=30 high= name=a", Config(low=20, high=30, name="a"), {"high": 2}, ["high"]),
        ("low=20,high=30 high=,name=a workers=2", Config(1, 1, 20, 30, 2), {"high": 2, "name": 2}, [None]),
        ("low=8,high=5", Config(), {"low": 1, "high": 1}, [None]),
        ("low=8,name=a,workers=x high=5 workers=", Config(high=5), {"low": 1, "name": 1}, ["low"]),
    ],
)
def test_a_running_replica_holds_back_no_more_than_it_must(history, settings, held, blamed):
    choice, _ = replayed(history)
    assert (choice.settings, choice.held, [fault.key for fault in choice.faults]) == (settings, held, blamed)


def test_a_fault_without_a_single_key_names_the_changes():
    assert replayed("name=a low=8,high=5")[0].faults == ((None, "wrong, after changes of high, low", ()),)


@pytest.mark.parametrize(
    ("history", "held", "settings", "left_out"),
    [
        ("low=8 high=5", {"low": 1, "high": 2}, Config(low=8), {"high": 2}),
        ("low=8 high=5", {"low": 1}, Config(high=5), {"low": 1}),
        ("low=8,high=5", {"low": 1, "high": 1}, None, None),
        ("low=8 high=5", None, None, None),
        ("workers=0 name=a", {"workers": 1, "name": 2}, Config(name="a"), {"workers": 1}),
        ("low=x workers=0", {"low": 1, "workers": 2}, Config(), {"low": 1, "workers": 2}),
        ("low=x name=a", None, Config(name="a"), {"low": 1}),
        ("low=20 high=x", None, None, None),
        ("low=x name=a", {"name": 2}, None, None),
    ],
)
def test_a_new_replica_leaves_out_only_the_keys_that_are_surely_at_fault(history, held, settings, left_out):
    _, stored = replayed(history)
    if settings is None:
        with pytest.raises(Invalid):
            last_valid_values.begin(FIELDS, stored, held)
    else:
        choice = last_valid_values.begin(FIELDS, stored, held)
        assert (choice.settings, choice.held, {fault.key for fault in choice.faults}) == (
            settings,
            left_out,
            {*left_out},
        )


def test_an_update_without_a_replica_passes_a_bad_value_but_no_contradiction():
    assert last_valid_values.update(FIELDS, None, replayed("low=x high=5")[1], {"name": "a"})[1] == Config(
        high=5, name="a"
    )
    _, contradicting = replayed("low=8,high=5")
    assert last_valid_values.update(FIELDS, None, contradicting, {"high": 9}) == ({"high": b"9"}, Config(low=8, high=9))
    with pytest.raises(Invalid, match="wrong"):
        last_valid_values.update(FIELDS, None, contradicting, {"name": "a"})

"""Which stored values are in use while some are invalid, and which key is blamed, for given histories."""

import dataclasses

import pytest

from paxoskv.recipes.settings import last_valid_values
from paxoskv.recipes.settings.fields import Fields, Invalid
from paxoskv.recipes.settings.last_valid_values import Stored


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
    assert replayed("name=a low=8,high=5")[0].faults == ((None, "wrong, after changes of high, low"),)


@pytest.mark.parametrize(
    ("history", "held", "blamed"),
    [
        ("low=8 high=5", {"low": 1, "high": 2}, ["high"]),
        ("low=8 high=5", {"low": 1}, ["low"]),
        ("low=8,high=5", {"low": 1, "high": 1}, [None]),
        ("low=8 high=5", None, [None]),
        ("workers=0 name=a", {"workers": 1, "name": 2}, ["workers"]),
        ("workers=0 name=a", None, ["workers"]),
        ("low=x workers=0", {"low": 1, "workers": 2}, ["low", "workers"]),
        ("low=x name=a", None, ["low"]),
        ("low=20 high=x", None, ["high"]),
    ],
)
def test_only_the_keys_that_are_surely_at_fault_are_blamed(history, held, blamed):
    _, stored = replayed(history)
    assert [fault.key for fault in last_valid_values.blame(FIELDS, stored, held).faults] == blamed


def test_an_update_passes_only_if_it_resolves_a_contradiction():
    _, stored = replayed("low=8,high=5")
    mended = last_valid_values.update(FIELDS, stored, {"high": 9}, stored.values)
    assert mended == ({"high": b"9"}, Config(low=8, high=9))
    with pytest.raises(Invalid, match="wrong"):
        last_valid_values.update(FIELDS, stored, {"name": "a"}, stored.values)

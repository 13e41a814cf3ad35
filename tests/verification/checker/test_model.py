"""What a key does, step by step, and which values need not be told apart."""

from __future__ import annotations

import pytest

from paxoskv.verification.checker.model import HIDDEN, INITIAL, REFUSED, Mark, Model, flaw, step
from tests.verification.checker.pictures import drawn

PICTURE = """
        [put 1]  [put 2   ]
                    [get 2]       [get 2]
                              [put 3 ?
        """


def test_a_key_starts_absent() -> None:
    assert INITIAL is None


@pytest.mark.parametrize(
    ("picture", "before", "after"),
    [
        ("[put 1]", None, b"1"),
        ("[put 1]", b"0", b"1"),
        ("[get 1]", b"1", b"1"),
        ("[get 1]", b"2", REFUSED),
        ("[get 1]", None, REFUSED),
        ("[get -]", None, None),
        ("[get -]", b"", REFUSED),
        ("[delete]", b"1", None),
        ("[delete]", None, None),
        ("[cas 1 2]", b"1", b"2"),
        ("[cas 1 2]", b"3", REFUSED),
        ("[cas 1 2]", None, REFUSED),
        ("[cas - 2]", None, b"2"),
        ("[cas - 2]", b"", REFUSED),
        ("[cas 1 2!", b"1", REFUSED),
        ("[cas 1 2!", b"3", b"3"),
        ("[cas 1 2!", None, None),
        ("[cas 1 2?", b"1", b"2"),
        ("[cas 1 2?", b"3", REFUSED),
        ("[append 1]", b"0", b"01"),
        ("[append 1]", None, b"1"),
        ('[append ""]', None, b""),
    ],
)
def test_each_operation_steps_the_model_as_expected(
    picture: str, before: bytes | None, after: bytes | Mark | None
) -> None:
    assert step(drawn(picture)[0], before) == after


def test_unobserved_values_collapse_into_one_hidden_value() -> None:
    put, read, unseen, append, cas = drawn("[put 1]\n[get 1]\n[put 2]\n[append 3]\n[cas 4 5!")
    model = Model([put, read, unseen, cas])
    assert model.step(put, None) == b"1"
    assert model.step(unseen, None) is HIDDEN
    assert model.step(read, HIDDEN) is REFUSED
    assert model.step(cas, HIDDEN) is HIDDEN
    assert model.step(put, HIDDEN) == b"1"
    assert Model([read, append]).step(append, HIDDEN) is HIDDEN
    assert Model([put, read, unseen], exact=True).step(unseen, None) == b"2"


def test_prefixes_of_a_read_value_stay_visible_if_there_are_appends() -> None:
    first, second, third, read = drawn("[append a]\n[append b]\n[append c]\n[get ab]")
    model = Model([first, second, third, read])
    assert model.step(first, None) == b"a"
    assert model.step(second, b"a") == b"ab"
    assert model.step(second, None) is HIDDEN
    assert model.step(third, b"ab") is HIDDEN


def test_an_optional_operation_that_serves_no_purpose_is_not_tried() -> None:
    put, read, unseen, failed = drawn("[put 1?\n[get 1]\n[put 2?\n[cas 1 5!")
    assert Model([put, read]).spend(put, None) == b"1"
    assert Model([put, read]).spend(put, b"1") is REFUSED
    assert Model([put, read, unseen]).spend(unseen, None) is REFUSED
    assert Model([put, read, unseen, failed]).spend(unseen, b"1") is HIDDEN


# An order is a proof only if it is one: each way in which it may not be


@pytest.mark.parametrize(
    ("order", "reason"),
    [
        ("put 1, put 2, get 2, get 2'", None),
        ("put 1, put 2, get 2', get 2", "invoked only after the completion"),
        ("put 1, put 2, get 2, get 2', put 3", None),
        ("put 1, put 2, get 2, put 3, get 2'", "the stored value is b'3'"),
        ("put 2, put 1, get 2, get 2'", "invoked only after"),
        ("put 1, get 2, put 2, get 2'", "the stored value is b'1'"),
        ("put 1, put 2, get 2", "is missing from the order"),
        ("put 1, put 2, get 2, get 2, get 2'", "twice"),
    ],
)
def test_an_order_is_checked(order: str, reason: str | None) -> None:
    first, second, read, later, unknown = drawn(PICTURE)[0], *sorted(drawn(PICTURE)[1:], key=lambda op: op.began)
    if later.f == "put":
        later, unknown = unknown, later
    names = {"put 1": first, "put 2": second, "get 2": read, "get 2'": later, "put 3": unknown}
    found = flaw(drawn(PICTURE), [names[name] for name in order.split(", ")])
    assert (found is None) is (reason is None)
    assert reason is None or (found is not None and reason in found)


def test_an_operation_of_another_history_is_none_of_this_one() -> None:
    operations = drawn("[put 1]  [get 1]")
    assert "not in the history" in (flaw(operations[:1], operations) or "")

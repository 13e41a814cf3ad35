"""The language of transactions, and its JSON: what is understood, and what is refused with the place of the fault."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st

from paxoskv.cli.data.txn import json_parser, text_parser
from paxoskv.cli.data.txn.operation_fields import Plan
from paxoskv.client import ops
from paxoskv.errors import BadRequest
from paxoskv.kv import operations

pytestmark = pytest.mark.core


def sent(plan: Plan) -> list[list[Any]]:
    """Return compares and both branches as they travel."""
    return [plan.compare, *([step.operation for step in branch] for branch in (plan.then, plan.otherwise))]


COMPARES: list[tuple[str, operations.Compare]] = [
    ('value("k") = "v w"', operations.compare(operations.VALUE, operations.EQUAL, b"k", b"v w")),
    ("val(k)!=v", operations.compare(operations.VALUE, operations.NOT_EQUAL, b"k", b"v")),
    ('version ( "k" ) < 3', operations.compare(operations.VERSION, operations.LESS, b"k", 3)),
    ('ver("k") > "3"', operations.compare(operations.VERSION, operations.GREATER, b"k", 3)),
    ('c("k") = 3', operations.compare(operations.CREATED, operations.EQUAL, b"k", 3)),
    ('create("k") = 3', operations.compare(operations.CREATED, operations.EQUAL, b"k", 3)),
    ('mod("(=k") = 3', operations.compare(operations.MODIFIED, operations.EQUAL, b"(=k", 3)),
    ('lease("k") = 3', operations.compare(operations.LEASE, operations.EQUAL, b"k", 3)),
    ('absent("k")', operations.compare(operations.ABSENT, operations.EQUAL, b"k", None)),
    ("present('k')", operations.compare(operations.ABSENT, operations.NOT_EQUAL, b"k", None)),
    ("absent(k --prefix)", operations.compare(operations.ABSENT, operations.EQUAL, b"k", None, b"l")),
    ('version(a --end "c") = 1', operations.compare(operations.VERSION, operations.EQUAL, b"a", 1, b"c")),
]

OPERATIONS: list[tuple[str, operations.Operation]] = [
    ("put k v", operations.put(b"k", b"v")),
    ("put k v --lease 7", operations.put(b"k", b"v", 7)),
    ("put --if-absent k v", operations.put_with(b"k", b"v", 0, operations.IF_ABSENT)),
    ("put -- --if-absent v", operations.put(b"--if-absent", b"v")),
    ('put "--if-absent" v', operations.put(b"--if-absent", b"v")),
    ("get k  # why", operations.get(b"k")),
    ("delete k", operations.delete(b"k")),
    ("del k", operations.delete(b"k")),
    ("delete k --previous", operations.delete_range(b"k", b"k\0", 0, operations.PREVIOUS)),
    ("delete k --prefix --limit 2", operations.delete_range(b"k", b"l", 2)),
    ("delete a --range c", operations.delete_range(b"a", b"c")),
    ("range k", operations.read_range(b"k", b"l")),
    ("range k --end z --descending", operations.read_range(b"k", b"z", 0, operations.DESCENDING)),
    ("range k --count", operations.read_range(b"k", b"l", 0, operations.COUNT_ONLY)),
    ("incr k", operations.incr(b"k", 1)),
    ("incr k -5", operations.incr(b"k", -5)),
    (r'append k "\x41\n\"\\"', operations.append(b"k", b'A\n"\\')),
    (r"append k '\x41 #'", operations.append(b"k", rb"\x41 #")),
    ("append k '“it’s”'", operations.append(b"k", "“it’s”".encode())),
    ("append k it’s", operations.append(b"k", "it’s".encode())),
    ("put k v #it's “a comment”", operations.put(b"k", b"v")),
    ("del k #z", operations.delete(b"k")),
    ('range k --end="z z"', operations.read_range(b"k", b"z z")),
    # As etcdctl reads them:
    ('put k {"a":1}', operations.put(b"k", b'{"a":1}')),
    ("put --lease=0000000000000012 #k #ff0000", operations.put(b"#k", b"#ff0000", 18)),
    ("put k v --lease 694d77aa9e38260f", operations.put(b"k", b"v", 0x694D77AA9E38260F)),
    (r'put k "\u00e9\U0001F600\101\a\0"', operations.put(b"k", "é😀A\a\0".encode())),
    (
        "put k v --prev-kv --ignore-lease=true",
        operations.put_with(b"k", b"v", 0, operations.PREVIOUS | operations.KEEP_LEASE),
    ),
    ("get k --prefix", operations.read_range(b"k", b"l")),
    ('get "" --prefix --limit=2 --order=DESCEND', operations.read_range(b"", b"", 2, operations.DESCENDING)),
    ("get k --prefix=false --consistency=s --print-value-only", operations.get(b"k")),
    ("get k --keys-only", operations.read_range(b"k", b"k\0", 0, operations.KEYS_ONLY)),
    ("get a c", operations.read_range(b"a", b"c")),
    ("get a --from-key --count-only", operations.read_range(b"a", b"", 0, operations.COUNT_ONLY)),
    ("get k --prefix --sort-by=MODIFY", ops.sorted_range("k", by="modified")),
    ("del a --from-key --prev-kv", operations.delete_range(b"a", b"", 0, operations.PREVIOUS)),
    ("delete a --from-key", operations.delete_range(b"a", b"")),
    ("del k --prefix", operations.delete_range(b"k", b"l")),
    ('del a ""', operations.delete(b"a")),
]


@pytest.mark.parametrize(("line", "compare"), COMPARES, ids=[line for line, _ in COMPARES])
def test_a_compare(line: str, compare: operations.Compare) -> None:
    assert sent(text_parser.parse(line.encode())) == [[compare], [], []]


@pytest.mark.parametrize(("line", "operation"), OPERATIONS, ids=[line for line, _ in OPERATIONS])
def test_an_operation(line: str, operation: operations.Operation) -> None:
    assert sent(text_parser.parse(f"then\n{line}\n".encode())) == [[], [operation], []]


@pytest.mark.parametrize(("line", "end"), [("del a c", b"c"), (r'del a "\x00"', b"")])
def test_a_second_word_of_del_is_the_end_in_a_file_for_etcdctl(line: str, end: bytes) -> None:
    assert sent(text_parser.parse(f"\n{line}".encode()))[1] == [operations.delete_range(b"a", end)]


@pytest.mark.parametrize(
    ("script", "start", "end"),
    [
        ('then\ndelete "" --prefix', b"", b""),
        ("then\ndelete --prefix", b"", b""),
        ('then\ndelete "" --end c', b"", b"c"),
        ("then\ndelete --end c", b"", b"c"),
        ('then\ndelete a --end ""', b"a", b""),
        ('then\ndel a --range=""', b"a", b""),
        ('then\ndelete "" --from-key', b"", b""),
        ('\ndel "" --prefix', b"", b""),
        ('\ndel "" --from-key', b"", b""),
        ('\ndel "" c', b"", b"c"),
    ],
)
def test_a_deletion_with_an_empty_bound_needs_all(script: str, start: bytes, end: bytes) -> None:
    with pytest.raises(BadRequest, match=r"line 2: the \w+ is empty.* add --all"):
        text_parser.parse(script.encode())
    assert sent(text_parser.parse(f"{script} --all".encode()))[1] == [operations.delete_range(start, end)]


@pytest.mark.parametrize(
    ("fields", "start", "end"),
    [
        ({"prefix": ""}, b"", b""),
        ({"prefix_base64": ""}, b"", b""),
        ({"start": "", "end": "c"}, b"", b"c"),
        ({"start": "a", "end": ""}, b"a", b""),
        ({"start": "a"}, b"a", b""),
        ({"end": "c"}, b"", b"c"),
    ],
)
def test_a_deletion_with_an_empty_bound_needs_all_in_json(fields: dict[str, str], start: bytes, end: bytes) -> None:
    def parsed(is_all: bool) -> Plan:
        return json_parser.parse(json.dumps({"else": [{"op": "delete", **fields, "all": is_all}]}).encode())

    with pytest.raises(BadRequest, match='"all": true'):
        parsed(is_all=False)
    assert sent(parsed(is_all=True))[2] == [operations.delete_range(start, end)]


def test_digits_after_a_zero_byte_are_octal_only_in_a_file_for_etcdctl() -> None:
    assert sent(text_parser.parse(b'then\nput k "a\\012"'))[1] == [operations.put(b"k", b"a\x0012")]
    assert sent(text_parser.parse(b'\nput k "a\\012"'))[1] == [operations.put(b"k", b"a\n")]


@pytest.mark.parametrize(
    "ours", ["absent(a)\n", "version(a) = 0\n", "\nincr a", "\nput a b --ttl 5", '\nput a "b\\089"', "then"]
)
def test_a_file_that_etcdctl_would_refuse_is_read_as_our_own(ours: str) -> None:
    plan = text_parser.parse(f'{ours}\nput k "a\\012"\nput k"v w"'.encode())
    assert sent(plan)[1][-2:] == [operations.put(b"k", b"a\x0012"), operations.put(b"k", b"v w")]


def test_a_word_may_end_with_a_quote_in_a_file_for_etcdctl() -> None:
    assert sent(text_parser.parse(b'ver("k") = "0"\n\nput k a="b"'))[1] == [operations.put(b"k", b'a="b"')]


def test_headings_and_empty_lines_end_sections_alike() -> None:
    headed = text_parser.parse(b"if:\n\n  version(a) = 0\n\n# none\nthen\n  put a 1\n  put b 1\nelse\n\n  get a\n")
    spaced = text_parser.parse(b'ver("a") = "0"\n\nput a 1\nput b 1\n\nget a\n\n')
    prompted = text_parser.parse(
        b'compares:\nver("a") = "0"\n\nsuccess requests (get, put, del):\nput a 1\nput b 1\n\n'
        b"failure requests (get, put, del):\nget a\n"
    )
    assert sent(headed) == sent(spaced) == sent(prompted)
    assert [len(part) for part in sent(headed)] == [1, 2, 1]


WRONG_LINES = [
    ("then\nput k", "line 2: put needs its value"),
    ("then\nput k # none", "put needs its value"),
    ("then\ndelete a c", "unexpected 'c'"),
    ("\ndel a c --prefix", "give only one of"),
    ("then\ndel --from-key", "--from-key needs a key"),
    ("then\nget --prefix", "get needs its key"),
    ("then\nget k --rev=3", "--rev is not possible in a transaction"),
    ("then\nget k --prefix=maybe", "must be true or false"),
    ("then\nget k --order=up", "ASCEND or DESCEND"),
    ("then\nput k v --lease 1 --lease 2", "'--lease' is given twice"),
    ('then\nput k "\\ud800"', r"\ud800 is not a valid escape"),
    ("then\nput k v w", "line 2: unexpected 'w'"),
    ("then\nput k v --leese 7", "line 2: there is no option '--leese' here"),
    ("then\nput k v --lease", "'--lease' needs a value"),
    ("then\nput k v --lease x", "'x' is not a number"),
    ("then\nput '' v", "line 2: the key is empty"),
    ("then\nincr k much", "'much' is not a number"),
    ("then\nfrobnicate k", "there is no operation 'frobnicate': choose put"),
    ('then\nput k "v', "a quote is opened and never closed"),
    (r'then\nput k "\q"'.replace(r"\n", "\n"), r"line 2: \q is not a valid escape"),
    ("then\ndelete a --prefix --end c", "--prefix or --end, not both"),
    ("then\ndelete", "name what to delete"),
    ("else\nget k\nthen\nget k", "line 3: the sections are if, then, else"),
    ("then\nthen", "line 2: the sections are"),
    ("put k v", "line 1: a compare looks like"),
    ("version(k) = x", "'x' is not a number"),
    ("version(k) == 1", "a compare must end with a relation"),
    ("version(k)", "version needs a relation"),
    ("absent(k) = 1", "absent takes no relation"),
    ("version() = 1", "a compare looks like"),
    ("ab(k) = 1", "a compare looks like"),
    ("\n\n\nget k", "line 4: a transaction has three sections"),
    ("value(“k”) = v", "line 1: “k” begins with a typographic quote"),
    ("value(k) = “v”", "line 1: “v” begins with a typographic quote"),
    ("then\nput k „to do“", "line 2: „to begins with a typographic quote"),
]


@pytest.mark.parametrize(("given", "message"), WRONG_LINES, ids=[line for line, _ in WRONG_LINES])
def test_a_wrong_line_is_named(given: str, message: str) -> None:
    with pytest.raises(BadRequest) as error:
        text_parser.parse(given.encode())
    assert message in str(error.value)


@given(st.binary())
def test_any_line_has_words_or_an_explanation(line: bytes) -> None:
    """H1: input from anywhere is understood or refused, never a bug."""
    for punctuated in (False, True):
        try:
            text_parser.split(line, punctuated=punctuated)
        except BadRequest as error:
            assert str(error)  # noqa: PT017 - the other outcome


_PIECES = ["put", "get", "del", "delete", "range", "value(", ")", "=", "k", '""', '"', "#", "#k", "--", '"\\u']
_PIECES += ["--end", "--end=", "--limit=1", "--limit=0", "--all", '--lease="x"']
_PIECES += [f"--{name}" for options in text_parser.OPTIONS.values() for name in options]


@given(st.sampled_from(["if", "then"]), st.lists(st.sampled_from(_PIECES), max_size=5))
@settings(max_examples=500)
def test_any_words_are_a_plan_or_are_refused(heading: str, words: list[str]) -> None:
    with suppress(BadRequest):
        assert sum(map(len, sent(text_parser.parse(f"{heading}\n{' '.join(words)}".encode())))) <= 1


@given(st.binary())
def test_any_bytes_can_be_quoted(data: bytes) -> None:
    quoted = b'"' + b"".join(b"\\x%02x" % byte for byte in data) + b'"'
    assert text_parser.split(quoted) == [text_parser.Word(data, True)]


def test_a_document_says_the_same_as_a_text() -> None:
    lines = text_parser.parse(
        b"version(k)=0\nabsent(p --prefix)\n\nput k v --previous\n\nrange a --end c --keys-only\nincr n 2\n"
    )
    given = {
        "compare": [
            {"target": "version", "key": "k", "relation": "=", "operand": 0},
            {"target": "absent", "prefix": "p"},
        ],
        "then": [{"op": "put", "key_base64": "aw==", "value": "v", "previous": True}],
        "else": [{"op": "range", "start": "a", "end": "c", "keys_only": True}, {"op": "incr", "key": "n", "by": 2}],
    }
    assert sent(json_parser.parse(json.dumps(given).encode())) == sent(lines)


def test_a_document_may_nest() -> None:
    inner = {"compare": [{"target": "value", "key": "k", "relation": "=", "operand": "v"}], "then": []}
    (step,) = json_parser.parse(json.dumps({"then": [{"op": "txn", **inner}]}).encode()).then
    assert step.op == "txn"
    assert step.plan is not None
    assert sent(step.plan)[0] == [operations.compare(operations.VALUE, operations.EQUAL, b"k", b"v")]


def nested(depth: int) -> dict[str, Any]:
    return {"then": [{"op": "txn", **nested(depth - 1)}]} if depth else {}


WRONG_DOCUMENTS: list[tuple[str, str]] = [
    ("{", "the transaction is not valid JSON"),
    ('{"a": ' * 100_000, "the transaction is not valid JSON"),
    ("{“then”: []}", 'it has typographic quotes (“): replace them with "'),
    ('{"then": [], "then": []}', "has the field 'then' twice"),
    ('{"than": []}', "a transaction must be an object with compare, then and else"),
    ('{"then": {}}', "then must be a list of objects"),
    ('{"then": [1]}', "then must be a list of objects"),
    ('{"then": [{}]}', "then[0]: op must be one of put"),
    ('{"then": [{"op": ["put"]}]}', "then[0]: op must be one of put"),
    ('{"then": [{"op": "put", "key": "k"}]}', "then[0]: put needs its value"),
    ('{"then": [{"op": "put", "key": "k", "value": 7}]}', "then[0]: value is text"),
    ('{"then": [{"op": "put", "key": "k", "value": "v", "lease": true}]}', "lease is a number"),
    ('{"then": [{"op": "incr", "key": "k", "by": 1.5}]}', "by is a number without a decimal point, not 1.5"),
    ('{"then": [{"op": "get", "key": "k", "key_base64": "aw=="}]}', "unexpected or repeated"),
    ('{"then": [{"op": "get", "key_base64": "?"}]}', "is not base64"),
    ('{"then": [{"op": "get", "key": "\\ud800"}]}', "use base64 for binary data"),
    ('{"then": [{"op": "delete", "key": "k", "prefix": "k"}]}', "accepts only the field previous"),
    ('{"then": [{"op": "delete"}]}', "name what to delete"),
    ('{"else": [{"op": "get", "key": "k", "colour": "red"}]}', "else[0]: field 'colour' is unexpected"),
    ('{"compare": [{"target": "size", "key": "k"}]}', "compare[0]: target must be one of value"),
    ('{"compare": [{"target": "absent"}]}', "a compare needs a key"),
    ('{"compare": [{"target": "absent", "key": "k", "prefix": "k"}]}', "takes only one of"),
    ('{"compare": [{"target": "value", "key": "k", "relation": "~", "operand": "v"}]}', "needs a relation"),
    (json.dumps(nested(100)), "more than 8 transactions are nested in one another"),
]


@pytest.mark.parametrize(("given", "message"), WRONG_DOCUMENTS, ids=[given[:60] for given, _ in WRONG_DOCUMENTS])
def test_a_wrong_document_is_explained(given: str, message: str) -> None:
    with pytest.raises(BadRequest) as error:
        json_parser.parse(given.encode())
    assert message in str(error.value)

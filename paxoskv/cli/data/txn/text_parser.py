"""Parses the text syntax of transactions: three sections, with one comparison or operation per line."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from typing import Any

from paxoskv.cli.common.options import lease_number
from paxoskv.cli.data.txn import operation_fields
from paxoskv.cli.data.txn.operation_fields import Plan, TxnStep
from paxoskv.client import ops
from paxoskv.errors import BadRequest
from paxoskv.internal.advice import advice
from paxoskv.internal.durations import parse_seconds
from paxoskv.internal.input_hints import check_quotes
from paxoskv.internal.text_encoding import CR_ALONE
from paxoskv.internal.untrusted_input import shown
from paxoskv.net.protocol import prefix_end

_ESCAPES = dict(zip(b"ntrabfv0\\\"'", b"\n\t\r\a\b\f\v\0\\\"'", strict=True))
_ESCAPE = re.compile(
    rb"""\\ (?:
        x(?P<hex>[0-9a-fA-F]{2}) |
        (?P<octal>[0-3][0-7]{2}) |
        (?P<unicode>u[0-9a-fA-F]{4} | U[0-9a-fA-F]{8}) |
        (?P<letter>.)
    )""",
    re.VERBOSE | re.DOTALL,
)
_WORD = rb"""\s* (?:
    "(?P<double>(?:[^"\\]++|\\.)*+)" |
    '(?P<single>[^']*)' |
    (?P<open>["']) |
    (?P<bare>%b)
)"""
_IN_COMPARES = re.compile(_WORD % rb"""[^\s"']+""", re.VERBOSE | re.DOTALL)
_IN_OPERATIONS = re.compile(
    _WORD % rb"""[^\s"']++ (?= (?:"(?:[^"\\]++|\\.)*+" | '[^']*') (?:[\s\#]|--|$) ) | \S+""", re.VERBOSE | re.DOTALL
)
"""A quoted word needs no space before it, as in `put k"v w"`. Other quotes are part of their word, as in `{"a":1}`."""
_IN_ETCDCTL_OPERATIONS = re.compile(_WORD % rb"""--[\w-]+=(?=["']) | \S+""", re.VERBOSE | re.DOTALL)
"""A quote inside a word is part of it. Only the value of an option may follow without a space."""
_PUNCTUATION = re.compile(rb"(!=|[()=<>])")

_SELECTION = {"prefix": bool, "from_key": bool}
_READING = {"limit": int, "keys_only": bool, "count_only": bool, "order": bytes, "sort_by": bytes}
_WITHOUT_EFFECT = {"consistency": bytes, "print_value_only": bool}
"""A transaction is always linearizable, and its output has one form."""

OPTIONS: dict[str, dict[str, type]] = {
    "put": {"prev_kv": bool, "ignore_lease": bool, "ignore_value": bool},
    "get": {**_SELECTION, **_READING, **_WITHOUT_EFFECT, "rev": int},
    "del": {**_SELECTION, "prev_kv": bool},
    "delete": {"from_key": bool},
}
"""The options that only the text syntax has, by operation. They come from etcdctl."""

RANGE_END = "range_end"
"""The second argument of get and del."""

_RENAMED = {"prev_kv": "previous", "ignore_lease": "keep_lease", "count_only": "count"}
_UNSUPPORTED = {"ignore_value": advice("use `paxoskv lease attach`"), "rev": advice("use `paxoskv get --revision`")}
_ORDERS = {b"ascend": False, b"descend": True}
_TARGETS = {b"create": b"created", b"modify": b"modified"}


@dataclass(frozen=True, slots=True)
class Word:
    """A word. A quoted word is never an option, a comment or punctuation."""

    text: bytes
    is_quoted: bool

    def means(self, *texts: bytes) -> bool:
        """Whether this word is unquoted and equal to one of `texts`."""
        return not self.is_quoted and self.text in texts

    def starts(self, text: bytes) -> bool:
        """Whether this word is unquoted and begins with `text`."""
        return not self.is_quoted and self.text.startswith(text)


def split(line: bytes, *, punctuated: bool = False, is_etcdctl: bool = False) -> list[Word]:
    """Return the words of a line up to its comment, which a word that starts with # begins. Raises: BadRequest."""
    words = takewhile(lambda word: not word.starts(b"#"), _words(line, punctuated, is_etcdctl))
    return [part for word in words for part in (_parts(word) if punctuated else [word])]


def _words(line: bytes, punctuated: bool, is_etcdctl: bool) -> Iterator[Word]:
    """Yield the words of a compare, which is `punctuated`, or of an operation. Raises: BadRequest.

    Between double quotes a backslash escapes as in Go. Single quotes keep everything as it is. The caller stops at a
    comment, which may contain anything. is_etcdctl: \\012 is a newline. In our own files it is a zero byte and 12.
    """
    pattern = _IN_COMPARES if punctuated else _IN_ETCDCTL_OPERATIONS if is_etcdctl else _IN_OPERATIONS
    place, end = 0, len(line.rstrip())
    while place < end:
        found = pattern.match(line, place, end)
        assert found is not None, f"every rest of a line is a word: {line!r} from {place}"
        word = found[0].lstrip()
        _refuse_cr(line[place:end] if word.startswith(b"#") else found[0].removesuffix(word))
        if found["open"]:
            raise BadRequest("a quote is opened and never closed")
        if found["bare"] is None:
            yield Word(_unescape(found["double"], is_etcdctl) if found["single"] is None else found["single"], True)
        else:
            yield _bare(found["bare"])
        place = found.end()


def _refuse_cr(unquoted: bytes) -> None:
    """`txn --interactive` splits its input only at LF, so a comment would hide all lines up to the next one."""
    if b"\r" in unquoted:
        raise BadRequest(CR_ALONE)


def _parts(word: Word) -> list[Word]:
    """Split a word of a compare, in which ( ) = != < > are words of their own. Raises: BadRequest."""
    return [word] if word.is_quoted else [_bare(part) for part in _PUNCTUATION.split(word.text) if part]


def _bare(text: bytes) -> Word:
    try:
        check_quotes(text.decode(errors="replace"))
    except ValueError as error:
        raise BadRequest(str(error)) from None
    return Word(text, False)


def _unescape(text: bytes, is_etcdctl: bool) -> bytes:
    return _ESCAPE.sub(partial(_unescaped, is_etcdctl), text)


def _unescaped(is_etcdctl: bool, found: re.Match[bytes]) -> bytes:
    if found[0].startswith(b"\\0") and not is_etcdctl:
        return b"\0" + found[0][2:]
    if found["hex"] or found["octal"]:
        return bytes([int(found["hex"], 16) if found["hex"] else int(found["octal"], 8)])
    if found["unicode"]:
        with suppress(ValueError, OverflowError):  # a surrogate, or beyond Unicode
            return chr(int(found["unicode"][1:], 16)).encode()
    elif found["letter"][0] in _ESCAPES:
        return bytes([_ESCAPES[found["letter"][0]]])
    escape = found[0].decode(errors="replace")
    raise BadRequest(f'{escape} is not a valid escape: write \\n \\t \\r \\0 \\\\ \\" \\xHH or \\uHHHH')


SECTIONS = ("if", "then", "else")

_SHORT = {"val": "value", "ver": "version", "c": "created", "create": "created", "m": "modified", "mod": "modified"}
_SHORT_OPTIONS = {"range": "end", "ttl": "ttl_s"}
_SHORT_OPERATIONS = {"del": "delete"}
"""The abbreviations of etcdctl."""

_PROMPTS = {
    "compares": "if",
    "success requests (get, put, del)": "then",
    "failure requests (get, put, del)": "else",
}
"""The prompts of `etcdctl txn -i`, which are headings in a copy of its session."""

_OUR_BEGINNING = re.compile(
    rb"""\s* (?: (?:delete|range|incr|append|absent|present)\b | \w+ \s* \( \s* [^\s"] )""", re.VERBOSE
)
_OUR_OPTION = re.compile(rb"\s--(?:end|range|ttl|previous|if-\w+|keep-lease)\b|^\s*del\s.*\s--limit\b")
_OUR_ZERO_BYTE = re.compile(rb"(?<!\\)\\0(?![0-7]{2})")
_QUOTED = re.compile(rb"""(?<=[\s=]) (?: "(?:[^"\\]++|\\.)*+"? | '[^']*+'? )""", re.VERBOSE)
"""A quoted word. One that is never closed matches too, or its end would be sought again from each later quote."""

_FLAGS = {b"true": True, b"1": True, b"false": False, b"0": False}


def parse(text: bytes) -> Plan:
    """Return the transaction that a text describes. Raises: BadRequest, with the number of the line."""
    lines = text.splitlines()
    plan = Plan()
    has_headings = any(_heading(line) is not None for line in lines)
    is_etcdctl = is_for_etcdctl(lines)
    section = 0
    for number, line in enumerate(lines, start=1):
        with operation_fields.located(f"line {number}"):
            heading = _heading(line)
            if heading is not None:
                section = _next_section(section, heading)
            elif not line.strip():
                section += not has_headings
            else:
                add(plan, section, line, is_etcdctl)
    return plan


def is_for_etcdctl(lines: Iterable[bytes]) -> bool:
    """Whether a script has none of our headings, operations, compares, options and escapes, which etcdctl refuses.

    --all does not count. A script for etcdctl may need it, and adding it must not change what the other lines mean.
    """
    return not any(
        _label(line) in SECTIONS
        or _OUR_BEGINNING.match(line)
        or _OUR_OPTION.search(_QUOTED.sub(b"_", line))
        or _OUR_ZERO_BYTE.search(line)
        for line in lines
    )


def add(plan: Plan, section: int, line: bytes, is_etcdctl: bool = False) -> None:
    """Add a line to a section of a plan: 0 compares, 1 then, 2 else. Raises: BadRequest."""
    if not line.strip() or line.lstrip().startswith(b"#"):
        _refuse_cr(line)
        return
    if section == 0:
        plan.compare.append(_compare(split(line, punctuated=True, is_etcdctl=is_etcdctl)))
    elif section < len(SECTIONS):
        (plan.then if section == 1 else plan.otherwise).append(
            _step(_words(line, punctuated=False, is_etcdctl=is_etcdctl), is_etcdctl, plan.warnings)
        )
    else:
        raise BadRequest("a transaction has three sections, and this is a fourth: an empty line ends a section")


def _heading(line: bytes) -> str | None:
    """Return which section a line begins, if it is a heading."""
    word = _label(line)
    return word if word in SECTIONS else _PROMPTS.get(word)


def _label(line: bytes) -> str:
    return line.strip().removesuffix(b":").decode(errors="replace")


def _next_section(section: int, heading: str) -> int:
    following = SECTIONS.index(heading)
    if following < section or following == section > 0:
        raise BadRequest("the sections are if, then, else, in this order, each at most once")
    return following


def _compare(words: Sequence[Word]) -> ops.Compare:
    """Parse a comparison: TARGET(KEY) RELATION OPERAND. Raises: BadRequest."""
    target = words[0].text.decode(errors="replace")
    target = _SHORT.get(target, target)
    close = next((place for place, word in enumerate(words) if word.means(b")")), 0)
    if target not in operation_fields.TARGETS or close < 3 or not words[1].means(b"("):
        raise BadRequest('a compare looks like version("key") = 0; see paxoskv txn --help')
    given = _arguments(iter(words[2:close]), {"key": bytes}, {"prefix": bool, "end": bytes}, needed=1)
    rest = words[close + 1 :]
    if len(rest) not in (0, 2):
        raise BadRequest("a compare must end with a relation and an operand")
    relation = rest[0].text.decode(errors="replace") if rest else None
    operand = _value(target, rest[1], int if target in operation_fields.NUMBERS else bytes) if rest else None
    return operation_fields.compare(target, _span(given, "key"), relation, operand)


def _step(words: Iterator[Word], is_etcdctl: bool, warnings: list[str]) -> TxnStep:
    """Parse an operation: its name, arguments and options. Add to `warnings`. Raises: BadRequest."""
    typed = next(words).text.decode(errors="replace")
    op = _SHORT_OPERATIONS.get(typed, typed)
    if op not in operation_fields.OPERATIONS:
        raise BadRequest(f"there is no operation {shown(op)}: choose {', '.join(operation_fields.OPERATIONS)}")
    form = operation_fields.OPERATIONS[op]
    kinds = list(form.fields.items())
    positions, options = dict(kinds[: form.unnamed]), dict(kinds[form.unnamed :])
    options.pop("start", None)  # that is the first argument, where there is an end
    if "prefix" in options:
        options["prefix"] = bool
    if typed in ("get", "del"):
        positions[RANGE_END] = bytes
    needed = 1 if typed == "del" else form.needed
    given = _arguments(words, positions, options | OPTIONS.get(typed, {}), needed)
    deleted = (given["key"], given[RANGE_END]) if typed == "del" and given.get(RANGE_END) else None
    if deleted and not is_etcdctl:
        raise BadRequest(f"del with two words would delete {_describe_deletion(*deleted)}")
    if op == "delete" and ("end" in given or given.get("prefix")):
        given.setdefault("key", b"")  # A variable without quotes that is not set leaves no word at all.
    if typed in OPTIONS:
        op, given = translated(typed, given)
    step = operation_fields.step(op, _span(given, next(iter(positions))))
    if deleted:
        warnings.append(f"del with two words deletes {_describe_deletion(*deleted)}")
    return step


def _describe_deletion(start: bytes, end: bytes) -> str:
    """Describe what `del` with two words reaches. They may have been meant as one key."""
    first, last = (shown(key.decode(errors="backslashreplace")) for key in (start, end))
    extent = "to the last key" if end == b"\0" else f"up to but excluding {last}"
    return (
        f'every key from {first} {extent}. Put a key that has a space in quotes, as in del "my key". To delete a range,'
        " write del START --end END, or del START --from-key"
    )


def _span(given: dict[str, Any], first: str) -> dict[str, Any]:
    """Turn the first argument into `prefix` or `start` if --prefix or --end was given. Raises: BadRequest."""
    is_prefix = first != "prefix" and given.pop("prefix", False)
    if is_prefix and "end" in given:
        raise BadRequest("--prefix or --end, not both")
    if first in given and is_prefix:
        given["prefix"] = given.pop(first)
    elif first in given and "end" in given:
        given["start"] = given.pop(first)
    return given


def _arguments(
    words: Iterator[Word], positions: dict[str, type], options: dict[str, type], needed: int
) -> dict[str, Any]:
    """Return arguments and options by name. Raises: BadRequest for any that is not known, or comes twice.

    needed: how many arguments the line must have. These may start with #, as the colour in `put k #ff0000` does.
    """
    given: dict[str, Any] = {}
    free, are_options_over = list(positions), False
    for word in words:
        if word.means(b"#") or (word.starts(b"#") and len(positions) - len(free) >= needed):
            break
        if word.means(b"--") and not are_options_over:
            are_options_over = True
        elif word.starts(b"--") and not are_options_over:
            name, value = _option(word, words, options)
            if given.setdefault(name, value) != value:
                raise BadRequest(f"{_shown(word)} is given twice")
        elif free:
            name = free.pop(0)
            given[name] = _value(name, word, positions[name])
        else:
            raise BadRequest(f"unexpected {_shown(word)}")
    return given


def _option(word: Word, following: Iterator[Word], options: dict[str, type]) -> tuple[str, Any]:
    """Return name and value of an option. The value is after an =, or the next word. Raises: BadRequest."""
    typed, has_equals, attached = word.text[2:].partition(b"=")
    name = typed.decode(errors="replace").replace("-", "_")
    name = _SHORT_OPTIONS.get(name, name)
    if name not in options:
        raise BadRequest(f"there is no option {_shown(word)} here")
    if options[name] is bool:
        if has_equals and attached.lower() not in _FLAGS:
            raise BadRequest(f"{_shown(word)} must be true or false")
        return name, _FLAGS.get(attached.lower(), True)
    if attached:
        return name, _value(name, Word(attached, False), options[name])
    value = next(following, None)
    if value is None or value.starts(b"#") or (has_equals and not value.is_quoted):
        raise BadRequest(f"{_shown(word)} needs a value")
    return name, _value(name, value, options[name])


def _value(name: str, word: Word, kind: type) -> Any:
    """Return the value of the field `name`. Raises: BadRequest."""
    if kind is bytes:
        return word.text
    try:
        return {"lease": lease_number, "ttl_s": parse_seconds}.get(name, kind)(word.text.decode())
    except ValueError:
        raise BadRequest(f"{_shown(word)} is not a number") from None


def _shown(word: Word) -> str:
    return shown(word.text.decode(errors="backslashreplace"))


# Translates etcdctl's forms of put, get and del into the fields of our operations


def translated(op: str, given: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    """Return our operation and its arguments for one of `OPTIONS`. Raises: BadRequest."""
    for name, remedy in _UNSUPPORTED.items():
        if given.pop(name, None):
            raise BadRequest(advice("--{} is not possible in a transaction: {}", name.replace("_", "-"), remedy))
    ours = {_RENAMED.get(name, name): value for name, value in given.items() if name not in _WITHOUT_EFFECT}
    if op == "put":
        return op, ours
    _select(ours)
    if op in ("del", "delete"):
        return "delete", ours
    if ours.keys() <= {"key"}:
        return op, ours
    return "range", _reading(ours)


def _select(ours: dict[str, Any]) -> None:
    """Turn --from-key or a second key into `end`. For etcd, an empty end means one key, and a zero byte no bound.

    An end of None has no bound on purpose, unlike an empty one.
    """
    is_from_key, end = ours.pop("from_key", False), ours.pop(RANGE_END, b"")
    if not ours.get("prefix"):
        ours.pop("prefix", None)
    if sum((is_from_key, bool(end), "prefix" in ours or "end" in ours)) > 1:
        raise BadRequest("give only one of a second key, --prefix, --from-key and --end")
    if is_from_key and "key" not in ours:
        raise BadRequest("--from-key needs a key")
    if is_from_key or end:
        ours["end"] = None if is_from_key or end == b"\0" else end


def _reading(ours: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments of `range` for a get with options."""
    if "key" not in ours:
        raise BadRequest("get needs its key")
    start = ours["start"] = ours.pop("key")
    ours.setdefault("end", prefix_end(start) if ours.pop("prefix", False) else start + b"\0")
    if order := ours.pop("order", b"").lower():
        if order not in _ORDERS:
            raise BadRequest("--order is ASCEND or DESCEND")
        ours["descending"] = _ORDERS[order]
    if target := ours.pop("sort_by", b"").lower():
        ours["sort_by"] = _TARGETS.get(target, target)
    return ours

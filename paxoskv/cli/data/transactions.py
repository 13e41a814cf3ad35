"""`txn`: run a transaction from a file or a prompt."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import click

from paxoskv.cli.common.async_runner import perform
from paxoskv.cli.common.failures import DONE, NOT_MET
from paxoskv.cli.common.options import ClientOptions, client_options, read_input, standard_input
from paxoskv.cli.common.output import place, print_document, print_message
from paxoskv.cli.common.wildcard_hint import hint_at_wildcard
from paxoskv.cli.data.txn import json_parser, results, text_parser
from paxoskv.cli.data.txn.operation_fields import Plan
from paxoskv.errors import BadRequest, TooLarge
from paxoskv.internal.advice import advice
from paxoskv.internal.text_encoding import NotText, to_text, utf8_lines
from paxoskv.net.frames import CLIENT_FRAME_BYTES_MAX

_JSON = re.compile(rb"\s*+(?:(?:#|//|```).*+\s*+)*+\{")
"""JSON has no comments or fences, but its parser knows best what to say about them."""

_ASKED = (
    'comparisons, such as version("key") = 0; finish with an empty line',
    "operations if all are true, such as put key value; finish with an empty line",
    "operations otherwise; finish with an empty line",
)


@click.command("txn")
@click.argument("file", required=False, default="-")
@click.option(
    "-i", "--interactive", is_flag=True, help="Prompt for each line (the default on a terminal without FILE)."
)
@client_options()
def txn_command(client: ClientOptions, file: str, interactive: bool) -> int:
    """Run the transaction in FILE, or on standard input, atomically at one revision.

    Comparisons see the state before the transaction. If all are true, the `then` operations run. Otherwise the `else`
    operations run and the exit code is 1. If the store refuses any operation, none is applied.

    \b
      if
        version("jobs/7") = 0                  value, version, created, modified, lease;  = != < >
        value("state") = "open"                all lines must be true
        absent("halt/" --prefix)               absent, present; also ("a" --end "c"): every key of a range
      then
        put jobs/7 "to do" --lease 42          options as on the command line
        incr counter
        append log "7;"
        delete old/ --prefix
      else
        get state
        range jobs/ --limit 10 --keys-only

    Quote words that contain spaces. Double quotes support the escapes \\n \\t \\" \\\\ \\xHH \\uHHHH. # starts a
    comment.

    A delete with an empty or missing prefix, start or end needs --all, or "all": true in JSON. `delete A --from-key`
    deletes every key from A on.

    Files for etcdctl also work: an empty line can end each section instead of a heading, and its comparisons and its
    put, get and del are accepted, with all options except --rev and --ignore-value. Only in a file that has none of
    our own headings or words, `del A B` deletes every key from A up to B, as it does there.

    A FILE that starts with { is JSON, which also supports nested transactions. Add _base64 to a field name for binary
    data:

    \b
      {"compare": [{"target": "value", "key": "k", "relation": "=", "operand": "v"}],
       "then": [{"op": "put", "key": "k", "value": "w", "previous": true}],
       "else": [{"op": "txn", "compare": [], "then": [{"op": "get", "key": "k"}]}]}
    """
    if interactive and file != "-":
        raise click.UsageError("Give FILE or --interactive, not both.")
    plan = _plan(file, interactive)
    if not (plan.compare or plan.then or plan.otherwise):
        raise BadRequest("the transaction is empty: see paxoskv txn --help")
    for warning in plan.warnings:
        print_message(f"warning: {warning}")
    result = perform(client, lambda kv: kv.txn(**plan.arguments()))
    if client.as_json:
        print_document({"succeeded": result.succeeded, "results": results.documents(plan, result), **place(result)})
    else:
        click.echo(f"{'SUCCESS' if result.succeeded else 'FAILURE'}, revision {result.revision}")
        for line in results.lines(plan, result):
            click.echo(line)
    for prefix, found in results.found_by_prefix(plan, result):
        hint_at_wildcard(prefix, found)
    if not result.succeeded:
        print_message("a comparison failed, so the else branch was run")
        return NOT_MET
    return DONE


def _plan(file: str, interactive: bool) -> Plan:
    try:
        if interactive or (file == "-" and standard_input().isatty()):
            return _ask()
        data = to_text(read_input("the transaction") if file == "-" else _read(Path(file))).encode()
    except NotText as error:
        raise BadRequest(f"{error}; write binary data as \\xHH in double quotes") from None
    return json_parser.parse(data) if _JSON.match(data) else text_parser.parse(data)


def _read(path: Path) -> bytes:
    try:
        with path.open("rb") as source:
            data = source.read(CLIENT_FRAME_BYTES_MAX + 1)
    except OSError as error:
        raise click.UsageError(f"{str(path)!r} cannot be read: {error.strerror}.") from None
    if len(data) > CLIENT_FRAME_BYTES_MAX:
        raise TooLarge(f"{str(path)!r} exceeds the request limit of {CLIENT_FRAME_BYTES_MAX} bytes")
    return data


def _ask() -> Plan:
    """Prompt for a transaction line by line. Raises: BadRequest for an invalid line, except on a terminal."""
    plan = Plan()
    typed = standard_input().buffer
    if standard_input().isatty():
        for section, line in _answers(typed.readline):
            try:
                text_parser.add(plan, section, line)
            except BadRequest as error:
                print_message(advice("{}; try again", error))
        return plan
    script = list(_answers(partial(next, utf8_lines(typed.readline), b"")))
    is_etcdctl = text_parser.is_for_etcdctl(line for _, line in script)
    for section, line in script:
        text_parser.add(plan, section, line, is_etcdctl)
    return plan


def _answers(next_line: Callable[[], bytes]) -> Iterator[tuple[int, bytes]]:
    """Prompt for each section, and yield its number with each of its lines."""
    for section, words in enumerate(_ASKED):
        click.echo(f"{text_parser.SECTIONS[section]}: {words}", err=True)
        while line := next_line().strip():
            yield section, line

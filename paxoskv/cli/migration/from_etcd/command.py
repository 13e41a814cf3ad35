"""The options, signals and output of `import --from-etcd`."""

from __future__ import annotations

import os
import re
import signal
import ssl
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import click

from paxoskv.aio import Client
from paxoskv.cli.common.async_runner import call_on_signal, perform, raise_on_interrupt
from paxoskv.cli.common.failures import DONE, Failure, UsageFailure
from paxoskv.cli.common.options import ClientOptions
from paxoskv.cli.common.output import count_text, print_document
from paxoskv.cli.common.progress import ProgressLine
from paxoskv.cli.common.signals import stop_signals
from paxoskv.cli.common.wildcard_hint import hint_at_wildcard
from paxoskv.cli.migration.from_etcd.etcd_reader import PASSWORD_VARIABLE, Source
from paxoskv.cli.migration.from_etcd.mirror import Mirror, Revision
from paxoskv.client.arguments import parse_endpoints
from paxoskv.client.calls.partial_writes import reporting
from paxoskv.internal.memory_files import small_file

OUTAGE_S = 60.0
"""How long a write waits for our own cluster, at least."""


class EtcdOptions(NamedTuple):
    """The options that only an import from etcd has."""

    from_etcd: str
    once: bool
    delete: bool
    keep_revision: bool
    etcd_ca: str | None
    etcd_cert: str | None
    etcd_key: str | None
    etcd_user: str | None
    etcd_prefix: str | None
    allow_empty: bool


def import_from_etcd(client: ClientOptions, options: EtcdOptions, prefix: bytes, overwrite: bool) -> int:
    """Run the import, and print its result. Raises: Failure, PaxoskvError, UsageError."""
    progress = ProgressLine()
    endpoints = parse_endpoints(re.sub(r"https?://|/(?=,|$)", "", options.from_etcd))
    tls, login, etcd_prefix = _tls(options), _login(options.etcd_user), _etcd_prefix(options.etcd_prefix)
    source = Source(endpoints, tls, login, client.timeout_s, progress.print, etcd_prefix)

    async def run(kv: Client) -> Mirror:
        target = (kv.scoped(prefix) if prefix else kv).with_timeout(max(client.timeout_s, OUTAGE_S))
        writable = target.scoped(etcd_prefix) if etcd_prefix else target
        revision = None if options.keep_revision else Revision(kv, writable, progress)
        mirror = Mirror(source, target, overwrite, options.delete, progress, revision, allow_empty=options.allow_empty)
        if options.once:
            mirror.stop()
        with reporting("the import", mirror.tally, Failure):
            await mirror.run(lambda: _on_following(mirror, progress))
        return mirror

    try:
        mirror = perform(client, run)
    finally:
        progress.end()
    hint_at_wildcard(etcd_prefix, len(mirror.keys))
    if client.as_json:
        counts = {"keys": len(mirror.keys), "leases": len(mirror.leases), "writes": mirror.tally.written}
        print_document({"etcd_revision": mirror.revision, **counts, "foreign_keys": mirror.foreign})
    else:
        click.echo(f"{_state(mirror)}, {count_text(len(mirror.leases), 'lease')}")
    return DONE


def _state(mirror: Mirror) -> str:
    return f"etcd's revision {mirror.revision}: {count_text(len(mirror.keys), 'key')}"


def _on_following(mirror: Mirror, progress: ProgressLine) -> None:
    """Until the copy is complete, a signal aborts the import. From now on it lets the import catch up and end."""

    def stop() -> None:
        raise_on_interrupt()
        progress.print("catching up; Ctrl-C aborts")
        mirror.stop()

    for number in (signal.SIGINT, *stop_signals()):
        call_on_signal(number, stop)
    progress.print(f"copied {_state(mirror)}; following its changes until Ctrl-C")


def _etcd_prefix(text: str | None) -> bytes:
    if text == "":  # as from a variable that is not set; with --delete, the keys of all other programs would be lost
        raise click.UsageError("--etcd-prefix is empty. To copy all keys, leave the option out.")
    return os.fsencode(text or "")


def _tls(options: EtcdOptions) -> ssl.SSLContext | None:
    if (options.etcd_cert is None) != (options.etcd_key is None):
        raise click.UsageError("Give both --etcd-cert and --etcd-key.")
    if not (options.etcd_ca or options.etcd_cert or "https://" in options.from_etcd):
        return None
    try:
        with ExitStack() as stack:
            given = options.etcd_ca, options.etcd_cert, options.etcd_key
            ca, cert, key = (file and stack.enter_context(small_file(Path(file))) for file in given)
            context = ssl.create_default_context(cafile=ca)
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # etcd's own clients accept certificates without key ids
            if cert is not None:
                context.load_cert_chain(cert, key)
    except OSError as error:
        raise UsageFailure(f"cannot load the PEM files for etcd: {error}") from None
    return context


def _login(user: str | None) -> tuple[str, str] | None:
    if user is not None and not os.environ.get(PASSWORD_VARIABLE):
        raise click.UsageError(f"--etcd-user takes only the name, and needs the password in {PASSWORD_VARIABLE}.")
    return None if user is None else (user, os.environ[PASSWORD_VARIABLE])

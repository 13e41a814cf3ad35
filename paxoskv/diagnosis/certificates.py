"""Warns of certificates that expire soon: those of the nodes, their CAs, and the client's own."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import ValidationError, convert

from paxoskv.client_config.access import Access
from paxoskv.diagnosis.members import WARNING, Problem, numbers
from paxoskv.diagnosis.suggested_commands import Row
from paxoskv.diagnosis.survey import Survey
from paxoskv.net.tls.certificate_lifetimes import DAY_S, Lifetime, of_client, of_intermediates
from paxoskv.net.tls.contexts import BadCertificates, Files

CERTIFICATE_DAYS = 30
"""A certificate that expires within this many days should be renewed, unless it is fresh: see `Lifetime.due_s`."""

AUTHORITY_DAYS = 60
"""The same for an authority, whose replacement requires new certificates for all."""

_HOUR_S = 3600
_RENEW = "Renew it (`paxoskv certs renew`) and copy it over the old one: no restart is needed."


def problems(survey: Survey) -> Iterator[Problem]:
    """Yield a problem for each node whose certificate is due for renewal, and one for all CAs that are."""
    for row in survey.rows:
        if due := _due(row, ("node",), CERTIFICATE_DAYS):
            yield Problem(WARNING, f"The certificate of node {row['node']} {due[1]}", _RENEW, numbers(row))
    authorities = ("authority", "later_authority")
    ending = {row["node"]: due for row in survey.rows if (due := _due(row, authorities, AUTHORITY_DAYS))}
    if ending:
        remedy = (
            "Renew or replace it; no restart is needed. `paxoskv certs show FILE` finds it in a node's CA file or"
            " certificate file. See “Replacing the CA” in `paxoskv docs repairs`."
        )
        what = f"A CA {min(ending.values())[1]}, which invalidates all its certificates"
        yield Problem(WARNING, what, remedy, tuple(ending))


def own_problems(access: Access, now_s: float) -> Iterator[Problem]:
    """Yield the problems of the certificate with which a client connects, and of the CAs in its file."""
    if access.ca is None or access.cert is None or access.key is None:
        return
    files = Files(Path(access.ca), Path(access.cert), Path(access.key))
    if not all(map(os.path.isfile, (access.cert, access.key))):  # a pipe cannot be read a second time
        return
    try:
        own, intermediates = of_client(files), of_intermediates(files, now_s)
    except BadCertificates as error:
        yield Problem(WARNING, f"The client certificate {files.cert} cannot be used", f"The check says: {error}.")
        return
    if now_s > own.due_s(CERTIFICATE_DAYS):
        yield Problem(WARNING, f"The client certificate {files.cert} {_ends_in(own.end_s - now_s)}", _RENEW)
    if ends_s := [one.end_s for one in intermediates if now_s > one.due_s(AUTHORITY_DAYS)]:
        remedy = "Replace it in that file with its renewed certificate, or get a client certificate from a newer CA."
        yield Problem(WARNING, f"A CA in {files.cert} {_ends_in(min(ends_s) - now_s)}", remedy)


def _due(row: Row, whose: tuple[str, ...], days: int) -> tuple[float, str] | None:
    """Return the seconds that the first of a node's due certificates has left, and the same in words.

    The node's own clock counts. A node without TLS reports none.
    """
    with suppress(ValidationError):
        lifetimes = convert(row.get("certificate_lifetimes"), dict[str, Lifetime])
        now_s = convert(row.get("time_s"), float)
        left_s = [one.end_s - now_s for name, one in lifetimes.items() if name in whose and now_s > one.due_s(days)]
        return (min(left_s), _ends_in(min(left_s))) if left_s else None
    return None


def _ends_in(left_s: float) -> str:
    for unit, unit_s in (("day", DAY_S), ("hour", _HOUR_S)):
        if (count := left_s // unit_s) >= 1:
            return f"expires in {count:.0f} {unit}{'s' if count > 1 else ''}"
    return "expires within an hour" if left_s > 0 else "has expired"

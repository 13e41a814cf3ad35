"""When certificates are valid, and when it is time to renew them."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from paxoskv.net.tls import pem_files
from paxoskv.net.tls.contexts import Files, certificate_of_client, read_file

DAY_S = 86_400
WARNING_SHARE = 0.25
"""No warning comes while more than this share of a lifetime is left, so a fresh certificate of a day is healthy."""


class Lifetime(Struct, frozen=True):
    """The start and the end of a certificate's validity, in Unix time."""

    start_s: float
    end_s: float

    @classmethod
    def of(cls, certificate: Mapping[str, Any]) -> Lifetime:
        """Return the lifetime of a certificate in the form of `getpeercert`."""
        return cls(_unix_time_s(certificate["notBefore"]), _unix_time_s(certificate["notAfter"]))

    def due_s(self, days: int) -> float:
        """Return the time after which less than `days` and less than WARNING_SHARE of the lifetime are left."""
        return self.end_s - min(days * DAY_S, WARNING_SHARE * (self.end_s - self.start_s))


def _unix_time_s(date: str) -> float:
    try:
        return float(ssl.cert_time_to_seconds(date))
    except (
        ValueError
    ):  # Go writes the year 1 for a date that was not set. OpenSSL accepts it, but Python cannot read it
        return 0.0


def of_intermediates(files: Files, now_s: float) -> list[Lifetime]:
    """Return the lifetimes of the CAs that follow the certificate in its file. Raises: BadCertificates.

    Those that have expired are left out. A certificate that works without them does not depend on them.
    """
    appended = pem_files.certificates(read_file(files.cert))[1:] if files.cert else []
    lifetimes = map(Lifetime.of, filter(None, map(pem_files.as_authority, appended)))
    return [one for one in lifetimes if one.end_s > now_s]


def of_client(files: Files) -> Lifetime:
    """Return the lifetime of a client's own certificate. Raises: BadCertificates."""
    return Lifetime.of(certificate_of_client(files))

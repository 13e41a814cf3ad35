"""TLS for clients: checks the context, and explains failed handshakes."""

from __future__ import annotations

import ssl
from _ssl import _SSLContext

from paxoskv.client.arguments import Endpoint
from paxoskv.client_config.access import tls_context as tls_context
from paxoskv.errors import (
    CertificateExpired,
    CertificateRefused,
    TlsError,
    TlsNotOffered,
    UnknownAuthority,
    WrongHostName,
)
from paxoskv.net.tls import explain, is_plain_text

_NOT_YET_VALID, _EXPIRED = 9, 10
_OTHER_HOST, _OTHER_ADDRESS = 62, 64
_UNKNOWN = (2, 18, 19, 20, 21)
"""OpenSSL's codes for a chain that does not end at a trusted authority (X509_V_ERR_...)."""

_REFUSALS = {
    "CERTIFICATE_REQUIRED": "it requires a client certificate",
    "HANDSHAKE_FAILURE": "the client certificate is missing or was not accepted",
    "UNKNOWN_CA": "it does not trust the authority of the client's certificate",
    "CERTIFICATE_EXPIRED": "the client's certificate has expired",
}


def to_context(given: ssl.SSLContext | None) -> ssl.SSLContext | None:
    """Check and return the `ssl` argument of `connect`. Raises: TypeError."""
    if given is not None and not isinstance(given, _SSLContext):  # gevent replaces `ssl.SSLContext`, but not its base.
        raise TypeError(f"ssl must be what paxoskv.tls_context returns, or None, not {type(given).__name__}")
    if given is not None and given.protocol == ssl.PROTOCOL_TLS_SERVER:  # uvloop would leak a socket at each attempt
        raise TypeError("ssl is a context for servers: use what paxoskv.tls_context returns")
    return given


def to_tls_error(endpoint: Endpoint, error: ssl.SSLError) -> TlsError:
    """Return the error for a failed handshake with `endpoint`."""
    if is_plain_text(error):
        return TlsNotOffered(f"{endpoint} speaks plain text: connect without TLS, or give the nodes certificates")
    if isinstance(error, ssl.SSLCertVerificationError):
        return _untrusted(endpoint, error)
    for name, meaning in _REFUSALS.items():
        if name in (error.reason or ""):
            return CertificateRefused(
                f"{endpoint} refused the connection: {meaning} (`paxoskv certs client` creates a certificate)"
            )
    return TlsError(f"{endpoint}: no TLS connection: {explain(error)}")


def _untrusted(endpoint: Endpoint, error: ssl.SSLCertVerificationError) -> TlsError:
    """Return the error for a node's certificate that the client does not accept."""
    code = error.verify_code
    if code == _EXPIRED:
        return CertificateExpired(f"the certificate of {endpoint} has expired: renew it (`paxoskv certs renew`)")
    if code == _NOT_YET_VALID:
        return CertificateExpired(f"the certificate of {endpoint} is not valid yet: check the clocks")
    if code in (_OTHER_HOST, _OTHER_ADDRESS):
        return WrongHostName(
            f"the certificate of {endpoint} is not for {endpoint.host}: connect to a name that it lists, or issue one"
            f" with --host {endpoint.host}"
        )
    if code in _UNKNOWN:
        return UnknownAuthority(
            f"the certificate of {endpoint} comes from an unknown authority: pass this cluster's CA (ca, --ca), or its"
            " secret"
        )
    return TlsError(f"the certificate of {endpoint} is not accepted: {error.verify_message}")

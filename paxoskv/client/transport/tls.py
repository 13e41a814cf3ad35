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
from paxoskv.internal.command_lines import command_line
from paxoskv.net.tls.contexts import UNKNOWN_ISSUER, explain, is_plain_text, why_rejected

_NOT_YET_VALID, _EXPIRED = 9, 10
_OTHER_HOST, _OTHER_ADDRESS = 62, 64
"""OpenSSL's codes for a failed verification (X509_V_ERR_...)."""

_CREATE = "(`paxoskv certs client` creates a certificate)"
_REFUSALS = {
    "CERTIFICATE_REQUIRED": f"it requires a client certificate {_CREATE}",
    "HANDSHAKE_FAILURE": f"the client certificate is missing or was not accepted {_CREATE}",
    "UNKNOWN_CA": "it does not trust the authority of the client's certificate: append the intermediate CA to the"
    f" certificate's file, or use one from this cluster's CA {_CREATE}",
    "CERTIFICATE_EXPIRED": "the client's certificate has expired, or that of its CA: `paxoskv certs show FILE` says"
    " which one to renew",
}
_OTHER_ALERTS = {
    "UNSUPPORTED_CERTIFICATE": "the client's certificate lacks a usage: issue one with the extended key usage"
    f" clientAuth and the key usage digitalSignature {_CREATE}",
    "BAD_CERTIFICATE": "the client's certificate is not valid yet, or its key or signature is too weak: check the"
    " clocks. The node's log has the cause",
    "DECRYPT_ERROR": "the client's certificate is signed by another CA than the trusted one of that name: use one from"
    f" this cluster's CA {_CREATE}",
}
"""These alerts raise a plain `TlsError`, whose kind in the JSON output of commands is released."""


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
            return CertificateRefused(f"{endpoint} refused the connection: {meaning}")
    for name, meaning in _OTHER_ALERTS.items():
        if f"ALERT_{name}" in (error.reason or ""):
            return TlsError(f"{endpoint} refused the connection: {meaning}")
    return TlsError(f"{endpoint}: no TLS connection: {explain(error)}")


def _untrusted(endpoint: Endpoint, error: ssl.SSLCertVerificationError) -> TlsError:
    """Return the error for a node's certificate that the client does not accept."""
    code = error.verify_code
    if code == _EXPIRED:
        return CertificateExpired(
            f"the certificate of {endpoint} has expired, or that of its CA: `paxoskv certs show FILE` says which one,"
            " and `paxoskv certs renew` renews it"
        )
    if code == _NOT_YET_VALID:
        return CertificateExpired(f"the certificate of {endpoint} is not valid yet: check the clocks")
    if code in (_OTHER_HOST, _OTHER_ADDRESS):
        return WrongHostName(
            f"the certificate of {endpoint} is not for {endpoint.host}: connect to a name that it lists, or issue one"
            f" with {command_line('--host', endpoint.host)}"
        )
    if code in UNKNOWN_ISSUER:
        return UnknownAuthority(
            f"the certificate of {endpoint} comes from an unknown authority: pass this cluster's CA (ca, --ca), or its"
            " secret. If an intermediate CA has issued it, append that to the node's certificate file"
        )
    return TlsError(f"the certificate of {endpoint} is not accepted: {why_rejected(error)}")

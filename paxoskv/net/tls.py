"""TLS: from certificate files to contexts that any server or connection of asyncio and uvloop takes.

A context made here stands for the files, not for what was in them once: each new connection uses what was read last,
and those that stand go on with what they began with. Whoever fails to connect is told why, in plain text if need be.
"""

from __future__ import annotations

import asyncio
import os
import re
import ssl
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn, Self

if TYPE_CHECKING:
    from pathlib import Path

HANDSHAKE_TIMEOUT_S = 5.0
"""For whoever connects to a server; asyncio itself would wait for a minute."""
SHUTDOWN_TIMEOUT_S = 2.0
"""How long a connection that we have closed waits for the farewell of the other side."""

_PLAIN_TEXT = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST")
"""How OpenSSL calls it when the other side does not speak TLS at all."""
_WRONG_TIME = (9, 10)
"""How it numbers certificates that are not valid yet, and not any more."""
_IN_PEM = re.compile(rb"-----BEGIN [A-Z0-9 ]*CERTIFICATE-----([^-]+)-----END")


class BadCertificates(ValueError):
    """Certificate files are missing, unreadable, or do not go together; the message names file and remedy.

    may_pass: whether they can be right soon without anybody's doing: files that are yet to come or half written, and a
    clock that is still to be set.
    """

    def __init__(self, message: str, may_pass: bool = False) -> None:
        super().__init__(message)
        self.may_pass = may_pass


class Files(NamedTuple):
    """PEM files. ca: the authorities whose certificates are believed. cert, key: our own; both or none."""

    ca: Path
    cert: Path | None = None
    key: Path | None = None

    def stamp(self) -> tuple[object, ...]:
        """Return what changes when a file is written or replaced; a file that is missing has a stamp too."""
        return tuple(_stamp(file) for file in self if file is not None)


def _stamp(file: Path) -> tuple[int, ...]:
    try:
        status = file.stat()
    except OSError as error:
        return (error.errno or 0,)
    return status.st_ino, status.st_mtime_ns, status.st_size


def client_side(files: Files) -> ssl.SSLContext:
    """Return a context for connecting, which checks certificate and host name. Raises: BadCertificates."""
    return _load(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), files)


def server_side(files: Files, clients: ssl.VerifyMode = ssl.CERT_REQUIRED) -> ssl.SSLContext:
    """Return a context for a server. clients: whether they need certificates. Raises: BadCertificates."""
    context = _load(_ServerSide(ssl.PROTOCOL_TLS_SERVER), files)
    context.verify_mode = clients
    context.num_tickets = 0  # a resumed session would go on with a certificate that has expired since: TLS 1.3
    context.options |= ssl.OP_NO_TICKET  # TLS 1.2 resumes without tickets too: see `_Handshake`
    return context


def _load(context: ssl.SSLContext, files: Files) -> ssl.SSLContext:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # whom `ca` names is believed, also without its own authority
    _check_readable(files)
    try:
        context.load_verify_locations(files.ca)
    except (ssl.SSLError, ValueError):
        raise BadCertificates(f"{files.ca} contains no CA certificate in PEM", may_pass=True) from None
    if files.cert is None or files.key is None:
        return context
    try:
        context.load_cert_chain(files.cert, files.key, _refuse_to_ask)
    except ssl.SSLError as error:
        problem = f"{files.cert} and {files.key} are not a certificate and its key in PEM"
        if error.reason == "KEY_VALUES_MISMATCH":
            problem = f"{files.key} is not the key of the certificate in {files.cert}"
        raise BadCertificates(problem, may_pass=True) from None
    except _Encrypted:
        raise BadCertificates(f"{files.key} is encrypted: use an unencrypted key, in a file of mode 0600") from None
    return context


def certificates_in(file: Path) -> frozenset[bytes]:
    """Return the certificates in a PEM file, those of no authority too. Raises: BadCertificates."""
    try:
        return frozenset(b"".join(found.split()) for found in _IN_PEM.findall(file.read_bytes()))
    except OSError as error:
        raise _unreadable(file, error) from None


def _check_readable(files: Files) -> None:
    """Raises: BadCertificates, with the name of the file, which the ssl module does not tell."""
    for file in files:
        try:
            if file is not None:
                os.close(os.open(file, os.O_RDONLY))
        except OSError as error:
            raise _unreadable(file, error) from None


def _unreadable(file: Path | None, error: OSError) -> BadCertificates:
    return BadCertificates(f"cannot read {file}: {error.strerror or error}", may_pass=True)


class _Encrypted(Exception):
    """A key needs a passphrase, and OpenSSL would ask for it on the terminal."""


def _refuse_to_ask() -> NoReturn:
    raise _Encrypted


def certificate_of(server: ssl.SSLContext, client: ssl.SSLContext, host: str | None = None) -> dict[str, Any]:
    """Let the two sides greet each other in memory; return the server's certificate, as `getpeercert` does.

    So a certificate is known to serve before anybody relies on it. host: as which the server is addressed, if the
    client checks that. Raises: BadCertificates.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    serving = server.wrap_bio(to_server, to_client, server_side=True)
    dialling = client.wrap_bio(to_client, to_server, server_hostname=host)
    try:
        for side in (dialling, serving, dialling, serving):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLError as error:
        raise BadCertificates(explain(error), getattr(error, "verify_code", None) in _WRONG_TIME) from None
    return dialling.getpeercert() or {}


def explain(error: ssl.SSLError) -> str:
    """Return in a few words why a handshake failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the certificate is not accepted: {error.verify_message}"
    if error.reason == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return "no certificate was given"
    if error.reason in _PLAIN_TEXT:
        return "the other side speaks plain text"
    return (error.reason or str(error)).lower().replace("_", " ")


def is_plain_text(error: ssl.SSLError) -> bool:
    """Whether a handshake failed because the other side does not speak TLS."""
    return error.reason in _PLAIN_TEXT


class _Unwelcome(ssl.SSLError):
    """Whoever connects has a sound certificate, and it is not for this door."""

    reason = "THE_CERTIFICATE_IS_OF_NO_NODE_OF_THIS_CLUSTER"


class _Expired(ssl.SSLError):
    """Whoever connects resumes a session, and its certificate has ended since the session began."""

    reason = "THE_CERTIFICATE_HAS_EXPIRED"


class _Handshake(ssl.SSLObject):
    """The server's side of a connection. When the handshake fails, the other side hears of it before the end.

    An event loop drops what is to be sent as soon as a handshake raises. So the failure is kept until the next call,
    which comes when the other side has said more, has left, or HANDSHAKE_TIMEOUT_S is over.
    """

    failure: ssl.SSLError | None = None
    answer: Callable[[ssl.SSLError], bytes | None] | None = None
    outgoing: ssl.MemoryBIO
    answered: asyncio.Future[None] | None = None
    is_welcome: Callable[[Mapping[str, Any]], bool] | None = None
    """Whether a certificate gets in that an authority has certified; None lets all in."""

    def do_handshake(self) -> None:
        if self.failure is not None:
            raise self.failure
        try:
            super().do_handshake()
            if self.session_reused and _has_ended(self.getpeercert() or None):
                raise _Expired
            if self.is_welcome is not None and not self.is_welcome(self.getpeercert() or {}):
                raise _Unwelcome
        except ssl.SSLWantReadError:
            raise
        except ssl.SSLError as error:
            if self.answer is None:
                raise
            self.failure = error
            self.outgoing.write(self.answer(error) or b"")
            raise ssl.SSLWantReadError from None
        finally:
            if self.answered is not None and self.outgoing.pending:
                if not self.answered.done():
                    self.answered.set_result(None)
                self.answered = None


def _has_ended(certificate: Mapping[str, Any] | None) -> bool:
    return certificate is not None and ssl.cert_time_to_seconds(certificate["notAfter"]) < time.time()


class _ServerSide(ssl.SSLContext):
    sslobject_class = _Handshake


def open_second_door(
    context: ssl.SSLContext, name: str, other: ssl.SSLContext, is_welcome: Callable[[Mapping[str, Any]], bool]
) -> None:
    """Let whoever asks for the host `name` in by the authorities of `other`, if the certificate is welcome.

    Both contexts are made by `server_side`.
    """

    def choose(side: ssl.SSLObject, asked: str | None, _: ssl.SSLContext) -> None:
        if asked == name:
            assert isinstance(side, _Handshake), "a context of `server_side` makes these"
            side.context, side.is_welcome = other, is_welcome

    context.sni_callback = choose


class LiveServer(ssl.SSLContext):
    """The context of a port, for `TlsServer`: what `present` returns counts at each connection.

    present: made by `server_side`. plain_answer: what somebody hears who speaks plain text.
    on_failure: told why a handshake failed.
    """

    def __new__(cls, *_: object) -> Self:
        return super().__new__(cls, ssl.PROTOCOL_TLS_SERVER)

    def __init__(
        self, present: Callable[[], ssl.SSLContext], plain_answer: bytes, on_failure: Callable[[str], None]
    ) -> None:
        self._present = present
        self._plain_answer = plain_answer
        self._on_failure = on_failure
        self._answered: asyncio.Future[None] | None = None

    def next_answer(self) -> asyncio.Future[None]:
        """Return what is done when the next connection has its first answer, which is what a handshake costs."""
        self._answered = asyncio.get_running_loop().create_future()
        return self._answered

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *more: Any, **named: Any) -> ssl.SSLObject:
        """Return the server's side of a new connection."""
        side = self._present().wrap_bio(incoming, outgoing, *more, **named)
        assert isinstance(side, _Handshake), "a context of `server_side` makes these"
        side.answer, side.outgoing, side.answered = self._answer, outgoing, self._answered
        return side

    def _answer(self, error: ssl.SSLError) -> bytes | None:
        self._on_failure(explain(error))
        return self._plain_answer if is_plain_text(error) else None


class LiveClient(ssl.SSLContext):
    """A context for connecting: what `present` returns counts at each connection.

    host: what to ask for, whatever the host is called; see `open_second_door`.
    """

    def __new__(cls, *_: object) -> Self:
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def __init__(self, present: Callable[[], ssl.SSLContext], host: str | None = None) -> None:
        self._present = present
        self._host = host
        self._protocols: list[str] = []

    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        """Offer these protocols, also after the files were renewed."""
        self._protocols = list(alpn_protocols)

    def _context(self) -> ssl.SSLContext:
        context = self._present()
        if self._protocols:
            context.set_alpn_protocols(self._protocols)
        return context

    def __reduce__(self) -> tuple[Any, ...]:
        """Travel to another process, as a client may that is not connected yet."""
        return type(self), (self._present, self._host)

    def wrap_bio(self, *arguments: Any, **named: Any) -> ssl.SSLObject:
        """Return our side of a new connection of an event loop."""
        return self._context().wrap_bio(*arguments, **named | ({"server_hostname": self._host} if self._host else {}))

    def wrap_socket(self, *arguments: Any, **named: Any) -> ssl.SSLSocket:
        """Return our side of a new connection of a blocking program."""
        return self._context().wrap_socket(*arguments, **named)


class Renewed:
    """What `client_side` makes of the files, made anew when they have changed. Broken ones leave it as it was."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._stamp = files.stamp()
        self._present = client_side(files)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._files,)

    def __call__(self) -> ssl.SSLContext:
        stamp = self._files.stamp()
        if stamp != self._stamp:
            with suppress(BadCertificates):  # perhaps half of them are written: the next connection looks again
                self._present = client_side(self._files)
                self._stamp = stamp
        return self._present

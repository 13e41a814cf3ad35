"""The public keys that a node refuses, although a trusted CA has certified them.

The list names keys, because a renewed certificate has the key of the old one. It is no CRL, because OpenSSL refuses
everybody once a CRL has expired.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from hashlib import sha256
from pathlib import Path

from paxoskv.net.tls.contexts import BadCertificates, read_file, stamp_of
from paxoskv.net.tls.public_keys import fingerprint, fingerprints_in, key_in

log = logging.getLogger(__name__)

CHECK_S = 1.0
"""The interval between checks of a node's TLS files. They are read once two checks agree, so none is half written."""


def read_list(file: Path) -> frozenset[bytes]:
    """Return the fingerprints of the keys in a file. Raises: BadCertificates."""
    try:
        return fingerprints_in(read_file(file))
    except BadCertificates as error:
        problem = f"{error}. Put the list of revoked keys there; an empty file revokes nothing"
    except ValueError as error:
        problem = f"the list of revoked keys {file} {error}"
    raise BadCertificates(problem, may_pass=True)


class RevokedKeys:
    """The last good list in a file, or no list if `file` is None. Raises: BadCertificates.

    problem: why the present file is refused, or "".
    """

    def __init__(self, file: Path | None) -> None:
        self.file = file
        self.problem = ""
        self._seen = self._loaded = () if file is None else stamp_of(file)
        self._keys = frozenset() if file is None else read_list(file)

    def lists(self, certificate: bytes) -> bool:
        """Whether the key of a certificate in DER is revoked. A key that cannot be read may be any of the list."""
        try:
            return bool(self._keys) and fingerprint(key_in(certificate)) in self._keys
        except ValueError:
            return True

    @property
    def check(self) -> Callable[[bytes], bool] | None:
        """The argument `is_revoked` of `LiveServer` and `LiveClient`."""
        return None if self.file is None else self.lists

    def summary(self) -> dict[str, object]:
        """Return the number of keys, and a digest that depends neither on their order nor on comments."""
        return {"count": len(self._keys), "digest": sha256(b"".join(sorted(self._keys))).hexdigest()[:16]}

    async def reload(self) -> bool:
        """Read the file if it has changed, but not since the last call. Return whether a list was loaded.

        A copy begins by emptying the file, which would admit every key for a moment.
        """
        if self.file is None:
            return False
        seen, self._seen = self._seen, stamp_of(self.file)
        if seen != self._seen or (seen == self._loaded and not self.problem):
            return False
        try:
            keys = await asyncio.to_thread(read_list, self.file)
        except BadCertificates as error:
            if str(error) != self.problem:
                self.problem = str(error)
                log.warning("list of revoked keys refused: keeping the last one", extra={"reason": self.problem})
            return False
        if stamp_of(self.file) != seen:
            return False
        self._keys, self._loaded, self.problem = keys, seen, ""
        log.info("list of revoked keys loaded", extra=self.summary())
        return True

    @asynccontextmanager
    async def reloading(self, on_loaded: Callable[[], None] = lambda: None) -> AsyncIterator[None]:
        """Follow the file during the block. This is for a node that still waits to found or join a cluster."""

        async def follow() -> None:
            while self.file is not None:
                await asyncio.sleep(CHECK_S)
                if await self.reload():
                    on_loaded()

        task = asyncio.create_task(follow(), name="revoked keys")
        try:
            yield
        finally:
            if not task.cancel():
                task.result()

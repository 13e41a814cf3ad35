"""A program's settings as a typed object that is always current."""

from __future__ import annotations

import asyncio
import copy
import logging
from collections.abc import AsyncGenerator
from types import TracebackType
from typing import Generic, Self, TypeVar

from paxoskv.client.arguments import to_bytes, to_limit_s
from paxoskv.client.calls.base import Text
from paxoskv.client.calls.watches import retried
from paxoskv.client.recipes.fields import BadField, Fields, fields_of
from paxoskv.client.recipes.line import to_store
from paxoskv.client.recipes.mirror import Mirror
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client.typed import is_data
from paxoskv.errors import InvalidValue, LoginFailed, PaxoskvError, PermissionDenied, ProtocolMismatch
from paxoskv.untrusted import shown

log = logging.getLogger(__name__)

T = TypeVar("T")

_REFUSALS = (PermissionDenied, LoginFailed, ProtocolMismatch)
"""Errors that last until an operator corrects something."""

_REFUSED_PAUSE_S = 1.0


class _SettingsMirror(Mirror, Generic[T]):
    """Builds the settings after every revision that changes them. current: the last good ones, None before any."""

    def __init__(self, kv: Store, prefix: bytes, fields: Fields[T]) -> None:
        super().__init__(kv, prefix, "settings object")
        self.current: T | None = None
        self.error: PaxoskvError | None = None
        self._fields = fields
        self._values: dict[str, bytes] | None = None
        self._unknown: set[bytes] = set()

    async def open(self, may_begin_empty: bool) -> None:
        if may_begin_empty and self._task is None:
            self.current = self._build({})
        await super().open(may_begin_empty)

    async def _follow(self) -> None:
        """Outlast a refusal, so that a mistake with a role does not stop every reader for good."""
        while True:
            try:
                if isinstance(self.error, _REFUSALS):
                    await retried(self._load)
                await super()._follow()
            except _REFUSALS as error:
                self._report(error)
                self._moved.set()
                await asyncio.sleep(_REFUSED_PAUSE_S)

    async def reach(self, revision: int) -> None:
        while self.revision < revision:
            if isinstance(self.error, _REFUSALS):
                raise copy.copy(self.error)  # each raise would lengthen the traceback of the original
            await self.move_on()

    def _on_change(self) -> None:
        stored = self._by_field()
        values = {name: entry.value for name, entry in stored.items()}
        if values == self._values and not isinstance(self.error, _REFUSALS):
            return
        try:
            settings = self._build(stored)
            self.error = None
        except InvalidValue as error:
            if self._values is not None:
                self._values = values
                self._report(error)
                return
            settings = self._build_without_faults(stored, error)
            self._report(error, "the default is used instead")
        self._values = values
        if settings != self.current:
            self.current = settings

    def _by_field(self) -> dict[str, Entry]:
        """Return the entries that name a field. Other keys are no error, as a newer program may have more fields."""
        stored, unknown = {}, set()
        for key, entry in self._entries.items():
            name = key[len(self._prefix) :].decode(errors="surrogateescape")
            if name in self._fields.types:
                stored[name] = entry
            elif is_data(self._kv, self._prefix, key, entry):
                unknown.add(key)
        for key in sorted(unknown - self._unknown):
            log.warning("the key %s is ignored: %s has no such field", _named(key), self._fields.kind.__name__)
        self._unknown = unknown
        return stored

    def _build(self, stored: dict[str, Entry]) -> T:
        """Return the settings with these entries. Raises: InvalidValue."""
        try:
            return self._fields.build({name: entry.value for name, entry in stored.items()})
        except BadField as fault:
            key = None if fault.field is None else stored[fault.field].key
            where = f"the settings under {_named(self._prefix)}" if key is None else f"the value of {_named(key)}"
            error = InvalidValue(f"{self._fields.kind.__name__} rejects {where}: {fault}")
            error.key = key
            raise error from fault.__cause__

    def _build_without_faults(self, stored: dict[str, Entry], error: InvalidValue) -> T:
        """Leave out invalid values, or the newest of an invalid combination. Raises: `error` if nothing is valid.

        A program that starts has no last good settings. It must not fail where its running replicas continue.
        """
        culprit = error.key
        while stored:
            culprit = culprit or max(stored.values(), key=lambda entry: entry.modified).key
            stored = {name: entry for name, entry in stored.items() if entry.key != culprit}
            try:
                return self._build(stored)
            except InvalidValue as further:
                culprit = further.key
        raise error

    def _report(self, error: PaxoskvError, effect: str = "the last good settings stay in use") -> None:
        if str(error) != str(self.error):
            log.error("%s; %s", error, effect)
        self.error = error


class Settings(Generic[T]):
    """A program's settings, with one key per field of a dataclass, a msgspec struct or a pydantic model.

        async with Settings(kv, "config/", Config) as settings:
            print(settings.current.rate)  # the key config/rate, or else the default

    A value is text if its field accepts that string, and otherwise JSON. All changes of a transaction appear together.
    While a value is invalid, the last good settings stay in place, and `error` says why. At the start, an invalid value
    is replaced by its default. Entering raises InvalidValue if a field has neither.

    prefix: a slash is added if it ends with a letter or digit.
    Entering raises Unavailable during an outage. With begin_with_defaults=True, the settings instead start with their
    defaults at revision 0, and are loaded when the outage ends.
    """

    def __init__(self, kv: Store, prefix: Text, kind: type[T], *, begin_with_defaults: bool = False) -> None:
        start = to_bytes("prefix", prefix)
        if start.decode(errors="replace")[-1:].isalnum():
            start += b"/"
        self._mirror = _SettingsMirror(to_store(kv), start, fields_of(kind))
        self._name = f"{kind.__name__} under {start!r}"
        self._may_begin_with_defaults = begin_with_defaults

    def __repr__(self) -> str:
        return f"<Settings of {self._name}, as of revision {self.revision}>"

    async def __aenter__(self) -> Self:
        await self._mirror.open(self._may_begin_with_defaults)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def open(self) -> Self:
        """Load the settings, and keep them current until `close` or the client's end. An alternative to `with`."""
        return await self.__aenter__()

    async def close(self) -> None:
        """Stop following the settings. They cannot be read any more."""
        await self._mirror.close()

    @property
    def current(self) -> T:
        """The last good settings. This costs no request. A change replaces the object, so its fields fit together."""
        self._mirror.check()
        settings = self._mirror.current
        assert settings is not None, "open settings have a value"
        return settings

    @property
    def error(self) -> PaxoskvError | None:
        """Why `current` differs from what is stored: InvalidValue, or a refusal such as PermissionDenied. Else None."""
        return self._mirror.error

    @property
    def revision(self) -> int:
        """The revision up to which changes have arrived."""
        return self._mirror.revision

    async def refreshed(self) -> T:
        """Wait until every write that completed before this call has arrived. Return `current`. Raises: Unavailable."""
        await self._mirror.refresh()
        return self.current

    async def changed(self, since: T | None = None, *, timeout_s: float | None = None) -> T:
        """Wait for the next change, and return the new settings. Raises: TimeoutError.

        since: an earlier value of `current`. If that has already been replaced, this returns at once.
        """
        before = self.current if since is None else since
        if not isinstance(before, type(self.current)):
            raise TypeError(f"since must be an earlier value of `current`, not {shown(since)}")
        try:
            async with asyncio.timeout(to_limit_s(timeout_s)):
                while self.current is before:
                    await self._mirror.move_on()
        except TimeoutError:
            raise TimeoutError(f"the settings did not change within {timeout_s} s") from None
        return self.current

    def changes(self) -> AsyncGenerator[T, None]:
        """Return an iterator over the settings after each change from now on. A slow reader skips to the newest."""
        return self._changes(self.current)

    async def _changes(self, settings: T) -> AsyncGenerator[T, None]:
        while True:
            settings = await self.changed(settings)
            yield settings


def _named(key: bytes) -> str:
    return shown(key.decode(errors="backslashreplace"))

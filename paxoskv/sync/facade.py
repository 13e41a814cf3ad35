"""Builds blocking wrappers for asyncio objects, with one line per method and the method's own types."""

from __future__ import annotations

import asyncio
import functools
import inspect
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, cast

from paxoskv.sync.thread import Acquisition, LoopThread, left

A = TypeVar("A")
A_co = TypeVar("A_co", covariant=True)
P = ParamSpec("P")
T = TypeVar("T")
FacadeT = TypeVar("FacadeT", bound="Facade[Any]")

_END: Any = object()


class Facade(Generic[A_co]):
    """The face of `aio`, which lives on a loop of another thread.

    class Client(Facade[asyncio_client.Client]):
        put = blocking(asyncio_client.Client.put)
    """

    _aio: A_co
    _thread: LoopThread | None = None

    def __repr__(self) -> str:
        return repr(self._aio).replace("<", "<blocking ", 1)

    def _running(self) -> LoopThread:
        """Return the thread. Raises: RuntimeError if there is none yet."""
        if self._thread is None:
            raise RuntimeError(f"the {type(self).__name__.lower()} is not entered: use it in a `with` block")
        return self._thread


class Part(Facade[A_co]):
    """The face of something that belongs to what has a face already: a view, a watch, a lock."""

    def __init__(self, aio: A_co, whole: Facade[Any]) -> None:
        self._aio = aio
        self._whole = whole

    def _running(self) -> LoopThread:
        return self._whole._running()


F = TypeVar("F")
CallableT = TypeVar("CallableT", bound=Callable[..., Any])


def without_asyncio(text: str) -> str:
    """Return a docstring, or the type that a method returns, in the words of a program without an event loop."""
    text = re.sub(r"^Coroutine\[Any, Any, (.*)\]$", r"\1", text)
    text = re.sub(r"^AsyncGenerator\[(.*), None\]$", r"Iterator[\1]", text)
    text = re.sub(r"^AsyncIterator\b", "Iterator", text).replace("an `async def` function", "a function")
    return text.replace("`async ", "`").replace("`await ", "`")


def _named_after(method: Callable[..., Any]) -> Callable[[CallableT], CallableT]:
    """Give a blocking function name, docstring and signature of `method`, as `functools.wraps` does.

    But nothing leads from it to `method`: mocks would take it for a coroutine function, too.
    """

    def decorate(blocking: CallableT) -> CallableT:
        functools.update_wrapper(blocking, method, updated=())
        del blocking.__wrapped__  # type: ignore[attr-defined]  # update_wrapper has set it
        signature = inspect.signature(method)
        returned = without_asyncio(str(signature.return_annotation))
        blocking.__signature__ = signature.replace(return_annotation=returned)  # type: ignore[attr-defined]  # for help
        blocking.__doc__ = without_asyncio(method.__doc__ or "")
        return blocking

    return decorate


def making(
    method: Callable[Concatenate[A, P], T], face: Callable[[T, Facade[A]], F]
) -> Callable[Concatenate[Facade[A], P], F]:
    """Return `method`, which does no I/O and makes a part, as a method that makes the face of that part."""

    @_named_after(method)
    def make(self: Facade[A], /, *args: P.args, **kwargs: P.kwargs) -> F:
        return face(method(self._aio, *args, **kwargs), self)

    return make


def entering(method: Callable[[A], Awaitable[Any]]) -> Callable[[FacadeT], FacadeT]:
    """Return `__aenter__` of an asyncio object as `__enter__` of its face; an interrupt leaves it not entered."""

    def enter(self: FacadeT) -> FacadeT:
        Acquisition(partial(method, self._aio), partial(left, self._aio)).call(self._running())
        return self

    return enter


def acquiring(
    method: Callable[Concatenate[A, P], Awaitable[T]], give_back: Callable[[A, T], Awaitable[None]]
) -> Callable[Concatenate[Facade[A], P], T]:
    """As `blocking`, for a method that gets something which nobody else has then: see `Acquisition`."""

    @_named_after(method)
    def call(self: Facade[A], /, *args: P.args, **kwargs: P.kwargs) -> T:
        acquisition: Acquisition[T] = Acquisition(
            partial(method, self._aio, *args, **kwargs), partial(give_back, self._aio)
        )
        return acquisition.call(self._running())

    return call


def blocking(method: Callable[Concatenate[A, P], Awaitable[T]]) -> Callable[Concatenate[Facade[A], P], T]:
    """Return `method` of an asyncio object as a method of its face, which returns when it has ended."""

    @_named_after(method)
    def call(self: Facade[A], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._running().call(_ended(method, self._aio, *args, **kwargs))

    return call


def iterating(
    method: Callable[Concatenate[A, P], AsyncIterator[T]],
) -> Callable[Concatenate[Facade[A], P], Iterator[T]]:
    """Return `method`, which makes an asynchronous iterator, as a method of the face that yields the same items.

    It is called at once, not when the first item is asked for: what it yields may depend on when that was.
    """

    @_named_after(method)
    def iterate(self: Facade[A], /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        return items_of(self._running(), method(self._aio, *args, **kwargs))

    return iterate


def iterating_pages(
    method: Callable[Concatenate[A, P], AsyncIterator[T]], pages: Callable[..., AsyncIterator[Sequence[T]]]
) -> Callable[Concatenate[Facade[A], P], Iterator[T]]:
    """As `iterating`, for a method whose items come in pages: `pages`, with the same arguments, yields these.

    To change threads takes much longer than to hand out an item.
    """

    @_named_after(method)
    def iterate(self: Facade[A], /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        thread = self._running()
        return _flattened(thread, items_of(thread, pages(self._aio, *args, **kwargs)))

    return iterate


def _flattened(thread: LoopThread, pages: Iterator[Sequence[T]]) -> Iterator[T]:
    for page in pages:
        for item in page:
            thread.check()
            yield item


def items_of(thread: LoopThread, source: AsyncIterator[T]) -> Iterator[T]:
    """Yield what `source` yields on the loop of `thread`, item by item."""
    try:
        while (item := thread.call(_next(source))) is not _END:
            yield item
    finally:
        _abandon(thread, source)


def awaiting(
    method: Callable[Concatenate[A, P], Awaitable[T]],
) -> Callable[Concatenate[Facade[A], P], Coroutine[Any, Any, T]]:
    """Return `method` as a coroutine function of the face, for use in any event loop: the work stays on the thread."""

    @functools.wraps(method)
    async def call(self: Facade[A], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await asyncio.wrap_future(self._running().submit(_ended(method, self._aio, *args, **kwargs)))

    return call


async def _ended(method: Callable[..., Awaitable[T]], *args: Any, **kwargs: Any) -> T:
    """Call on the loop's thread, where everything of an asyncio object has to happen."""
    return await method(*args, **kwargs)


async def _next(source: AsyncIterator[T]) -> T:
    return cast(T, await anext(source, _END))


def _abandon(thread: LoopThread, source: AsyncIterator[Any]) -> None:
    """Let a generator that may not have been exhausted end. Nobody waits: the collector may call us on any thread."""
    if isinstance(source, AsyncGenerator):
        with suppress(RuntimeError):  # the thread was stopped, and has ended its generators with it
            thread.submit(_ended(source.aclose))

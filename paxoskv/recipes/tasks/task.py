"""A function whose calls can be items, and the stored form of such a call."""

import functools
import inspect
from collections.abc import Callable
from typing import Any

import msgspec

from paxoskv.errors import BadRequest
from paxoskv.recipes.queue.plans import CannotRun
from paxoskv.recipes.tasks.arguments import Arguments


class StoredCall(msgspec.Struct, forbid_unknown_fields=True):
    """The value of an item, such as `{"task":"send","args":{"to":"ana"}}`. A later release may give it more fields."""

    task: str
    args: dict[str, msgspec.Raw] = {}


_DECODER = msgspec.json.Decoder(StoredCall)


class Task[**P, R]:
    """A function that `Tasks.task` has registered. Calling it calls that function, here and now.

    name: what its items call it.
    """

    def __init__(self, function: Callable[P, R], name: str) -> None:
        functools.update_wrapper(self, function, updated=())
        if inspect.iscoroutinefunction(function):
            inspect.markcoroutinefunction(self)
        self.name = name
        self._function = function

    def __repr__(self) -> str:
        return f"<Task {self.name!r}>"

    def __reduce__(self) -> str:
        """Be pickled by name, as the function was before it became a task, so that a pool of processes can call it."""
        return getattr(self, "__qualname__", self.name)

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Call the function without the queue."""
        return self._function(*args, **kwargs)

    def call(self, /, *args: P.args, **kwargs: P.kwargs) -> bytes:
        """Return the value of an item that calls the function, for `put`, `put_all` or `putting`. This runs nothing.

        Raises: TypeError for arguments that the function does not take; BadRequest for one that would not come back.
        """
        arguments = self._arguments
        try:
            return msgspec.json.encode(StoredCall(self.name, arguments.encode(args, kwargs)))
        except (TypeError, BadRequest) as error:
            error.args = (f"wrong call of the task {self.name!r}: {error}",)
            raise

    @functools.cached_property
    def _arguments(self) -> Arguments:
        """The annotations are read at the first use, because they may name classes that are defined further down."""
        try:
            return Arguments(self._function)
        except TypeError as error:
            raise TypeError(f"the task {self.name!r} cannot be queued, because {error}") from None

    def _read(self, value: bytes) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Return the arguments of an item. This runs the program's validators. Raises: CannotRun."""
        try:
            return self._arguments.decode(_DECODER.decode(value).args)
        except ValueError as error:
            raise CannotRun(f"this worker's task {self.name!r} does not fit the call: {error}") from None

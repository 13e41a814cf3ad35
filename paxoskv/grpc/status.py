"""gRPC status codes, and the error that carries one."""

from __future__ import annotations

from enum import IntEnum
from urllib.parse import quote

_MESSAGE_CHARS_MAX = 500
_UNQUOTED = bytes(range(0x20, 0x7F)).replace(b"%", b"")


class Code(IntEnum):
    """How a call ended."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class RpcError(Exception):
    """A call failed."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message

    @property
    def quoted(self) -> str:
        """The message as the header grpc-message carries it."""
        return quote(self.message[:_MESSAGE_CHARS_MAX], _UNQUOTED, errors="replace")

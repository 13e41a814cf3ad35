"""Reads a password from a file, such as a secret that Docker, Kubernetes or systemd has mounted."""

from __future__ import annotations

from paxoskv.internal.text_encoding import NotText, to_text

_BYTES_MAX = 8 << 10
"""More than the longest password takes in any encoding. It keeps a wrong file, such as /dev/zero, from being read."""


def read_password(path: str) -> str:
    """Return the text of the file, without its last line break.

    Raises: ValueError, whose message continues "the file". It shows nothing of the content.
    """
    try:
        with open(path, "rb") as file:
            data = file.read(_BYTES_MAX + 1)
    except OSError as error:
        raise ValueError(f"cannot be read: {error.strerror}") from None
    if len(data) > _BYTES_MAX:
        raise ValueError("is too large: it must hold only the password")
    try:
        text = to_text(data)
    except NotText:
        raise ValueError("is not valid text: save it as UTF-8") from None
    password = text.removesuffix("\n").removesuffix("\r")
    if not password:
        raise ValueError("is empty: write the password into it")
    return password

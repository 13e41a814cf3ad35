"""Remembers the options that name a cluster and a login, and adds them to the commands that messages advise.

Without them, a pasted command would act on the cluster that the environment names.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import takewhile

from paxoskv.client_config.access import Access, BadEnvironment
from paxoskv.client_config.url import split_url
from paxoskv.internal.advice import with_commands
from paxoskv.internal.command_lines import command_line
from paxoskv.net.addresses import may_hold_password

CLIENT_VERBS = frozenset(
    {
        *("append", "backup", "bench", "cas", "compact", "delete", "doctor", "elect", "export", "get", "history"),
        *("import", "incr", "jobs", "lease", "limit", "lock", "locks", "login", "ls", "member", "put", "range"),
        *("rerun", "role", "shell", "status", "sysdump", "top", "touch", "transfer", "ttl", "txn", "unlock"),
        *("upgrade", "user", "watch", "clients", "queues"),
    }
)
"""The commands that take the client options."""
_WITH_LOGIN = (["cluster", "add"], ["cluster", "remove"], ["cluster", "replace"])
"""These take only the user."""
_FILES = ("ca", "cert", "key")

_options: ContextVar[dict[str, str]] = ContextVar("options")
"""It is changed in place, so that what a task remembers outlasts the task."""
_completed: ContextVar[str | None] = ContextVar("completed", default=None)


@contextmanager
def one_command() -> Iterator[None]:
    """Forget the options of a command when it ends. A command of the shell begins with those of the shell."""
    options, completed = _options.get({}), _completed.get()
    _options.set({**options})
    try:
        yield
    finally:
        _options.set(options)
        _completed.set(completed)


def remember_completed(endpoints: str) -> None:
    """Remember the endpoints that a command uses, typed or not."""
    _completed.set(endpoints)


def is_of_shell(endpoints: str) -> bool:
    """Whether these are the endpoints of the shell that is starting a command."""
    return endpoints == _completed.get()


def remember_endpoints(text: str) -> None:
    """Remember the value of --endpoints. A placeholder stands for whatever may be a secret."""
    try:
        endpoints, of_url = split_url(text)
    except BadEnvironment:
        endpoints, of_url = text, Access()
    _remember(endpoints="HOST:PORT" if may_hold_password(endpoints) else endpoints)
    remember_access(of_url._replace(user=of_url.user and "NAME"))  # Without its colon, the user includes the password.


def remember_access(flags: Access) -> None:
    """Remember the TLS files and the user, unless they are None. A placeholder stands for whatever may be a secret."""
    for name in _FILES:
        if (file := getattr(flags, name)) is not None:
            # What is no file may be the key itself, or a pipe that has been read.
            _remember(**{name: "FILE" if file and not os.path.isfile(file) else file})
    if flags.user is not None:
        _remember(user="NAME" if ":" in flags.user else flags.user)  # etcdctl takes NAME:PASSWORD.


def remember_login(user: str | None) -> None:
    """Replace the placeholder of a user who has logged in, because that shows that the name holds no password."""
    if user is not None and _options.get({}).get("user") == "NAME":
        _remember(user=user)


def remember_local(client_options: Mapping[str, str]) -> None:
    """Replace the endpoints and TLS files with those of a local cluster, which --dir has named."""
    _options.set({**client_options, **{name: value for name, value in _options.get({}).items() if name == "user"}})


def _remember(**options: str) -> None:
    _options.get({}).update(options)


def aimed(message: str) -> str:
    """Return a message whose advised commands reach the cluster that was asked. All other text stays as it is."""
    return with_commands(message, _aimed_command) if _options.get({}) else message


def _aimed_command(command: str) -> str:
    """Put the options before the verb, where they cannot end up behind a --. The command's own options stay."""
    rest = command.removeprefix("paxoskv ")
    words = list(takewhile("--".__ne__, shlex.split(rest)))
    options = {name: value for name, value in _options.get({}).items() if f"--{name}" not in words}
    verb = words[2:3] if words[:1] == ["--user"] else words[:1]
    if CLIENT_VERBS.isdisjoint(verb) and words[:2] not in _WITH_LOGIN:
        return command
    if "--dir" in words or words[:2] in _WITH_LOGIN:
        options = {name: value for name, value in options.items() if name == "user"}
    return f"{command_line('paxoskv', **options)} {rest}" if options else command

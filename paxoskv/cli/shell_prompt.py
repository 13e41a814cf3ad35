"""The prompt of the shell: history, and completion of commands and options. The only user of prompt_toolkit."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from click.shell_completion import ShellComplete
from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.history import FileHistory, History, InMemoryHistory

from paxoskv.cli.app import root
from paxoskv.cli.common.output import print_message
from paxoskv.cli.common.signals import output_restored
from paxoskv.internal.file_modes import PRIVATE
from paxoskv.internal.systems import create_private

PROMPT = "paxoskv> "


class VerbCompleter(Completer):
    """Completes commands, options and choices, using click's completion."""

    def __init__(self) -> None:
        self._verbs = ShellComplete(root, {}, "paxoskv", "_PAXOSKV_COMPLETE")

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterator[Completion]:
        """Yield the completions of the word before the cursor."""
        *before, word = document.text_before_cursor.lstrip().split(" ")
        for item in self._verbs.get_completions([each for each in before if each], word):
            if item.type == "plain":
                text = f"{item.value} "
                yield Completion(text, start_position=-len(word), display=item.value, display_meta=item.help or "")


def lines() -> Iterator[str]:
    """Yield what is typed, until Ctrl-D; Ctrl-C drops the line that is being typed.

    If Ctrl-C has ended a write into a full pipe, the next prompt and its command print into that pipe again.
    """
    session: PromptSession[str] = PromptSession(
        PROMPT, history=_history(), completer=VerbCompleter(), complete_while_typing=False
    )
    while True:
        with output_restored():
            try:
                yield session.prompt()
            except KeyboardInterrupt:
                continue
            except EOFError:
                return


def history_path() -> Path:
    """Return the path of the history file, following the XDG specification. Raises: FileNotFoundError."""
    try:
        return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state") / "paxoskv" / "history"
    except RuntimeError:  # a container's user often has no entry in /etc/passwd
        raise FileNotFoundError("there is no home directory: set HOME or XDG_STATE_HOME") from None


def _history() -> History:
    """Return the user's saved history, or a history in memory if the file cannot be written."""
    try:
        path = history_path()
        path.parent.mkdir(parents=True, exist_ok=True)
        with suppress(FileExistsError):
            os.close(create_private(path))  # Values may be secrets.
        path.touch(mode=PRIVATE)  # This fails if the file cannot be written.
        return FileHistory(path)
    except OSError as error:
        print_message(f"cannot save the history: {error}")
        return InMemoryHistory()

"""One setting of a node: its names, how it is parsed, and its valid values."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

from paxoskv.errors import PaxoskvError
from paxoskv.internal.durations import parse_seconds
from paxoskv.internal.input_hints import toml_hint
from paxoskv.internal.small_files import read_small
from paxoskv.internal.text_encoding import NotText, to_text
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv.members import NODE_MAX
from paxoskv.net.addresses import shown_address, split_address

VARIABLE_PREFIX = "PAXOSKV_"
_TRUE = ("1", "true", "yes", "on")
_FALSE = ("0", "false", "no", "off", "")


class ConfigError(PaxoskvError, ValueError):
    """A setting is unknown, malformed, out of range, or conflicts with another one (H18)."""


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting and its names: `key` in a file, `--key` as a flag, `PAXOSKV_KEY` in the environment.

    kind: int, float, bool, str, Path, or dict for a list of nodes with addresses.
    least, most: bounds of a number, of the number of characters of a text, or of the entries of a list.
    """

    key: str
    kind: type
    help: str
    least: float | None = None
    most: float | None = None
    choices: tuple[str, ...] = ()

    @property
    def flag(self) -> str:
        """The name on the command line."""
        return "--" + self.key.replace("_", "-")

    @property
    def variable(self) -> str:
        """The name in the environment."""
        return VARIABLE_PREFIX + self.key.upper()

    @property
    def is_time(self) -> bool:
        """Whether the value is a number of seconds."""
        return "s" in self.key.split("_")

    @property
    def bounds(self) -> str:
        """The range of a number or of a string's length, or "" if there is none."""
        if self.least is None or self.kind is dict:
            return ""
        return f"{self.least:.15g} to {self.most:.15g}" + (" characters" if self.kind is str else "")

    def from_text(self, text: str) -> Any:
        """Return the value written as `text` on the command line or in the environment.

        Raises: ConfigError, without the origin of the text, which the caller adds.
        """
        if self.kind is bool:
            return self._flag_from_text(text)
        if self.kind is dict:
            return {} if not text and self.least == 0 else parse_members(text, self.key)
        if self.kind is Path and (not text or "\0" in text):
            self._refuse(text)
        try:
            value = parse_seconds(text) if self.is_time else self.kind(text)
        except ValueError:
            self._refuse(text)
        return self.checked(value)

    def from_toml(self, value: object) -> Any:
        """Return the setting's value for a typed value from a TOML file. Raises: ConfigError."""
        if self.kind in (Path, dict):
            return self.from_text(value) if isinstance(value, str) else self._refuse(value)
        if self.kind is float and type(value) is int:
            return float(self.checked(value))  # in this order, because a huge number fits into no float
        if type(value) is not self.kind:
            self._refuse(value)
        return self.checked(value)

    def checked(self, value: Any) -> Any:
        """Return a value of the right type, and a choice in lower case. Raises: ConfigError if it is not allowed."""
        if self.choices:
            return choice if (choice := str(value).lower()) in self.choices else self._refuse(value)
        if self.least is not None and self.most is not None:
            measure = len(value) if isinstance(value, str | dict) else value
            if not self.least <= measure <= self.most:
                self._refuse(value)
        return value

    def expected(self) -> str:
        """Describe the valid values, for messages."""
        if self.choices:
            return "one of " + ", ".join(self.choices)
        if self.kind in (int, float):
            noun = "a whole number" if self.kind is int else "a number of seconds" if self.is_time else "a number"
            return f"{noun} from {self.bounds}" if self.bounds else noun
        if self.kind is str:
            return f"a string of {self.bounds}" if self.bounds else "a string"
        return {bool: "true or false", dict: "a string like 1=HOST:PORT,2=HOST:PORT", Path: "a path"}[self.kind]

    def _flag_from_text(self, text: str) -> bool:
        if text.lower() not in _TRUE + _FALSE:
            self._refuse(text)
        return text.lower() in _TRUE

    def _refuse(self, value: object) -> NoReturn:
        raise ConfigError(f"{self.key} must be {self.expected()}, not {shown(value)}")


def parse(origin: str, setting: Setting, text: str) -> Any:
    """Return the value written as `text`. Raises: ConfigError, naming the place it comes from."""
    try:
        return setting.from_text(text)
    except ConfigError as error:
        raise ConfigError(f"{origin}: {error}") from None


def read_toml(file: Path, settings: Iterable[Setting]) -> dict[str, Any]:
    """Return the values in `file`, by key and checked one by one. Raises: ConfigError."""
    try:
        text = to_text(read_small(file))
    except OSError as error:
        raise ConfigError(f"cannot read configuration {file}: {error.strerror or error}") from None
    except NotText as error:
        raise ConfigError(f"{file}: {error}") from None
    import tomllib  # imported late, so that a node without a file starts faster

    try:
        content = tomllib.loads(text)
    except (ValueError, RecursionError) as error:  # also numbers with thousands of digits, and very deep nesting (H18)
        raise ConfigError(f"{file} is not TOML: {error}{toml_hint(error, text)}") from None
    known = {setting.key: setting for setting in settings}
    if unknown := sorted(content.keys() - known.keys()):
        raise ConfigError(f"{file}: unknown setting {unknown[0]}; the settings are {', '.join(known)}")
    values = {}
    for key, value in content.items():
        try:
            values[key] = known[key].from_toml(value)
        except ConfigError as error:
            raise ConfigError(f"{file}: {error}") from None
    return values


class Address(NamedTuple):
    """Where a port is."""

    host: str
    port: int


def parse_address(text: str) -> Address:
    """Parse `host:port` or `[ipv6]:port`. Raises: ConfigError, quoting `text`."""
    found = split_address(text)
    if found is None:
        raise ConfigError(f"address {shown_address(text)} is not HOST:PORT: write it like 127.0.0.1:7401 or [::1]:7401")
    return Address(*found)


def parse_members(text: str, key: str = "cluster") -> dict[int, str]:
    """Return the nodes written as `1=HOST:PORT,2=HOST:PORT`; their order means nothing (P34).

    key: the setting that is read. Raises: ConfigError if an entry is malformed, or a number or address given twice.
    """
    members: dict[int, str] = {}
    for part in text.split(","):
        number, _, address = (piece.strip() for piece in part.partition("="))
        if not (number.isascii() and number.isdigit() and len(number) <= 10 and 1 <= int(number) <= NODE_MAX):
            raise ConfigError(
                f"{key}: member {shown_address(part.strip())} is not NODE=HOST:PORT with NODE from 1 to {NODE_MAX}"
            )
        parse_address(address)
        if int(number) in members:
            raise ConfigError(f"{key}: node {int(number)} is listed twice: node numbers must be unique")
        if address in members.values():
            raise ConfigError(f"{key}: {address} is listed twice: each node needs its own address")
        members[int(number)] = address
    return members

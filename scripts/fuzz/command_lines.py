"""Gives every command one bad argument, flag, variable or file. None may end in "this is a bug", or never end (H18).

Every path that a command could write stays inside the folder of its case, and every address is a port that the fuzzer
holds.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random
from typing import Any

import click

from paxoskv import testing
from paxoskv.cli.app import root
from paxoskv.cli.common.failures import BUG, DONE
from paxoskv.launcher.ports import LOOPBACK, Ports
from paxoskv.node.config import settings
from paxoskv.verification.simulator.plans.plan import Plan
from scripts.fuzz.confinement import (
    ENDLESS,
    ENDLESS_LINES,
    ENDLESS_UTF_16,
    HUGE,
    LONG_BLOCK,
    STANDARD_INPUT,
    Case,
    Ending,
)
from scripts.fuzz.noise import Noise
from scripts.fuzz.target import REFUSED, TAKEN, Finding, Tally, Target, shown

NUMBERS = ("0", "-1", str(1 << 31), str(1 << 63), str(1 << 64), "9" * 400, "-" + "9" * 400, "9" * 5000)
FRACTIONS = ("1e308", "1e999", "1e-320", "nan", "-inf", "9" * 400 + "h", "9" * 400 + "G")
TEXTS = ("", " ", "\n", "\udcff", "\U0001f600", "²", "x" * 300, "x" * 70_000, "a/" * 1000 + "a", "[" * 5000, "{0}%s")
LITERALS = (
    *NUMBERS,
    *FRACTIONS,
    "true",
    "null",
    "[]",
    "{}",
    "[[[]]]",
    "[" * 5000 + "]" * 5000,
    r'"\ud800"',
    r'"\u0000"',
)
"""Values as they stand in JSON or TOML."""
CONTENTS = (
    ENDLESS,
    ENDLESS_LINES,
    ENDLESS_UTF_16,
    HUGE,
    LONG_BLOCK,
    "",
    "\udcff\udcfe\udcff",
    "[" * 100_000,
    "a" + ".a" * 3000 + "=1",
    "-----BEGIN X509 CRL-----\n",
)

_ADDRESS = re.compile(r"endpoints|from_etcd|address|cluster|routes|join|(listen|advertise)_.*")
_FILE = re.compile(r"file|path|history|ca|cert|key_file|tls_(ca|cert|key|client_ca|revoked_keys)|.*password_file")
_IN_FOLDERS = ("cluster.json", "ca.pem", "ca.key", "revoked.pub", "node-1.pem", "node1.toml")
_AMBIENT = (".paxoskv/cluster.json", ".config/paxoskv/logins.json")
_VARIABLES = ("endpoints", "ca", "cert", "key", "user", "password", "password_file", "new_password", "lock_outer_keys")
_CLIENT_OPTIONS = {parameter.name for parameter in root.params}
_COMPANIONS = {
    "timezone": ["--cron=@daily"],
    "max_attempts": ["--once-per=60", "--forever"],
    "cert": ["--ca=input", "--key=input"],
    "etcd_ca": ["--from-etcd={address}"],
    "etcd_cert": ["--from-etcd={address}", "--etcd-key=input"],
    "tls_ca": ["--tls-cert=input", "--tls-key=input"],
}
"""The flags without which a parameter would be refused before it is used."""

_READERS = (
    "inspect",
    "restore",
    "import",
    "check",
    "txn",
    "certs show",
    "node --config",
    "simulate --replay",
    "ls --ca",
)
"""The commands that only read the file that follows. Unlike a pipe, a device can also be sought in, and has a size."""

_EVENTS = [
    {
        "process": 0,
        "type": "invoke",
        "f": "txn",
        "value": {"if": [["a", None]], "then": [["incr", "a", "1"]]},
        "time": 1,
    },
    {"process": 0, "type": "ok", "f": "txn", "value": {"succeeded": True, "results": ["1"]}, "time": 2, "revision": 1},
    {"process": 1, "type": "invoke", "f": "get", "key": "a", "value": None, "time": 3},
    {"process": 1, "type": "ok", "f": "get", "key": "a", "value": "2", "time": 4, "revision": 1, "slot": 1},
]
_CHOICES = {"format": 1, "nodes": 1, "base_port": 1024, "token": "t", "phase2_quorum": None, "is_born": True}
_DOCUMENTS: tuple[tuple[list[str], str, list[Any]], ...] = (
    (["check", "input", "--html=report"], "input", _EVENTS),
    (["import", "input"], "input", [{"key": "a", "value": "b", "ttl_s": 60}]),
    (["import", "input"], "input", [{"key": "a", "value": "b", "type": "string", "ttl": 60, "db": 0}]),
    (["cluster", "status"], _AMBIENT[0], [{**_CHOICES, "settings": {"heartbeat_s": 1}, "joined": [2], "removed": [2]}]),
    (["simulate", "--replay=input"], "input", [json.loads(Plan(seed=1, nodes=1, safety_s=0.01).to_json())]),
)
"""A command line, the file that it reads, and the valid lines of that file."""


def _commands(command: click.Command, words: list[str]) -> Iterator[tuple[list[str], click.Command]]:
    if not isinstance(command, click.Group):
        yield words, command
        return
    context = click.Context(command)
    for name in command.list_commands(context):
        if below := command.get_command(context, name):
            yield from _commands(below, [*words, name])


_COMMANDS = [one for one in _commands(root, []) if one[0] != ["node"]]
"""Listing them imports them all. Within a batch, that would count as memory that the inputs have used up."""


class Cases:
    """Draws cases. endpoint: of a running node. spare: two ports on which a fuzzed node may listen."""

    def __init__(self, rng: Random, endpoint: str, spare: list[int]) -> None:
        self._rng, self._endpoint = rng, endpoint
        self._client, self._peer = (f"{LOOPBACK}:{port}" for port in spare)
        self._parameters = [
            (words, command, parameter)
            for words, command in _COMMANDS
            for parameter in command.params
            if parameter.name not in _CLIENT_OPTIONS and not getattr(parameter, "is_flag", False)
        ]

    def draw(self) -> Case:
        """Return a command line of which one part is bad."""
        kinds = self._own_parameter, self._setting, self._document, self._surroundings, self._device
        return self._rng.choices(kinds, (25, 10, 10, 10, 1))[0]()

    def _device(self) -> Case:
        return Case([*self._rng.choice(_READERS).split(), self._rng.choice(("/dev/zero", "/dev/null"))], {}, {})

    def _own_parameter(self) -> Case:
        return self._with(*self._rng.choice(self._parameters))

    def _surroundings(self) -> Case:
        """Return a case whose bad part is one that all commands share."""
        words, command = self._rng.choice(_COMMANDS)
        shared = [parameter for parameter in command.params if parameter.name in _CLIENT_OPTIONS]
        case = self._with(words, command, self._rng.choice(shared) if shared and self._rng.random() < 0.4 else None)
        if self._rng.random() < 0.5:
            name = self._rng.choice(_VARIABLES)
            case.environment[f"PAXOSKV_{name.upper()}"] = self._bad(name, click.STRING, case)
            case.environment.setdefault("PAXOSKV_USER", "user")
        else:
            case.files[self._rng.choice((STANDARD_INPUT, *_AMBIENT))] = self._rng.choice(CONTENTS)
        return case

    def _with(self, words: list[str], command: click.Command, bad: click.Parameter | None) -> Case:
        """Return a command with a bad parameter, and with good values for some of the others."""
        case, arguments = Case([*words], {}, {"history": "\n".join(map(json.dumps, _EVENTS))}), []
        for parameter in command.params:
            name = parameter.name or ""
            if parameter is bad:
                value = self._bad(name, parameter.type, case)
                case.words.extend(word.format(address=self._endpoint) for word in _COMPANIONS.get(name, ()))
            elif self._is_given(parameter, command):
                value = self._good(name, parameter.type)
            else:
                continue
            if isinstance(parameter, click.Argument):
                arguments.append(value)
            elif getattr(parameter, "is_flag", False):
                case.words.append(parameter.opts[0])
            else:
                case.words.append(f"{max(parameter.opts, key=len)}={value}")
        case.words.extend(["--", *arguments])
        return case

    def _is_given(self, parameter: click.Parameter, command: click.Command) -> bool:
        """Decide whether a parameter gets a good value. Of the optional ones, about one per command does."""
        if parameter.required or (isinstance(parameter, click.Argument) and parameter.name not in ("path", "file")):
            return True
        return parameter.name not in _CLIENT_OPTIONS and self._rng.random() < 1 / len(command.params)

    def _good(self, name: str, kind: click.ParamType[Any]) -> str:
        if isinstance(kind, click.Choice):
            return str(self._rng.choice(kind.choices))
        if _ADDRESS.fullmatch(name):
            return self._endpoint if name == "from_etcd" else f"2={self._peer}"
        return self._rng.choice((".", "1")) if name == "path" else "history" if name == "history" else "1"

    def _bad(self, name: str, kind: click.ParamType[Any], case: Case) -> str:
        """Return a bad value. The files that it names are added to `case`."""
        is_number = isinstance(kind, click.IntRange | click.FloatRange)
        word = self._rng.choice(NUMBERS + FRACTIONS + TEXTS * (not is_number))
        if _ADDRESS.fullmatch(name):
            address = self._endpoint if name in ("endpoints", "from_etcd") else self._peer
            return self._rng.choice((address + word, f"1={address}{word}", f"{self._rng.choice(NUMBERS)}={address}"))
        if not (isinstance(kind, click.Path) or _FILE.fullmatch(name)) or self._rng.random() < 0.3:
            return word
        is_folder = "dir" in name or self._rng.random() < 0.1
        case.files[f"input/{self._rng.choice(_IN_FOLDERS)}" if is_folder else "input"] = self._rng.choice(CONTENTS)
        return "input"

    def _setting(self) -> Case:
        """Return the start of a node with one bad setting: as a flag, as a variable, or in its file."""
        setting = self._rng.choice([*settings().values()])
        good = {"node": 1, "dir": "data", "cluster": f"1={self._peer}", "bootstrap": True, "ballast_bytes": 0}
        good |= {"listen_client": self._client, "listen_http": "none"}
        lines = [f"{key} = {json.dumps(value)}" for key, value in good.items() if key != setting.key]
        case = Case(["node", "--config=node.toml", *_COMPANIONS.get(setting.key, ())], {}, {})
        value = self._bad(setting.key, click.IntRange() if setting.kind in (int, float) else click.STRING, case)
        place = self._rng.choices(("flag", "variable", "file", "whole file"), (3, 3, 6, 1))[0]
        if place == "flag":
            case.words.append(f"{setting.flag}={value}")
        elif place == "variable":
            case.environment[setting.variable] = value
        else:
            is_text = setting.kind in (str, dict, Path) and self._rng.random() < 0.7
            lines.append(f"{setting.key} = {json.dumps(value) if is_text else self._rng.choice(LITERALS)}")
        case.files["node.toml"] = self._rng.choice(CONTENTS) if place == "whole file" else "\n".join(lines)
        return case

    def _document(self) -> Case:
        """Return a command whose file of JSON has one bad value."""
        words, file, lines = self._rng.choice(_DOCUMENTS)
        text = "\n".join(map(json.dumps, lines))
        old = self._rng.choice([one for one in re.finditer(r'"\w*":?|[\w.]+|\[]|{}', text) if not one[0].endswith(":")])
        return Case(words, {}, {file: text[: old.start()] + self._rng.choice(LITERALS) + text[old.end() :]})


@contextmanager
def confined() -> Iterator[tuple[str, list[int], Callable[[Case], Ending]]]:
    """Start a node. Yield its endpoint, two spare ports, and a function that runs a case against it."""
    with ExitStack() as stack:
        # The node has its own process, because the 32 MiB of a password's hash would count as the fuzzer's growth.
        endpoint = stack.enter_context(testing.cluster(1)).endpoints
        stack.callback((ports := Ports()).release)
        command = [sys.executable, "-m", "scripts.fuzz.confinement", endpoint]
        runner = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=Path(__file__).parents[2])
        )

        def run(case: Case) -> Ending:
            assert runner.stdin is not None
            assert runner.stdout is not None
            runner.stdin.write(json.dumps(case).encode() + b"\n")
            runner.stdin.flush()
            return Ending(*json.loads(runner.stdout.readline()))

        yield endpoint, [ports.take(), ports.take()], run


def _run(noise: Noise, inputs: int, tally: Tally) -> None:
    with confined() as (endpoint, spare, run):
        cases = Cases(noise.rng, endpoint, spare)
        for _ in range(inputs):
            code, errors = run(case := cases.draw())
            if code == BUG or code < 0:
                raise Finding(f"exit code {code} after {errors}, out of {shown(case)}")
            tally.count(TAKEN if code == DONE else REFUSED)


COMMAND_LINES = Target("command-line", 20, _run, weight=50)

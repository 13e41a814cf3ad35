"""The steps of a release: what each checks, its command, and the size of its sample and of its full run."""

from __future__ import annotations

from typing import Literal

import msgspec

SEED = 1_000_000
"""Every release uses this seed, so that a pass can be repeated. It lies above those of the tests and of CI."""


class Step(msgspec.Struct, frozen=True):
    """A check with its shell command, which finds the seed of its attempt in the variable SEED.

    kind: "simulated" steps run on virtual time, so they can use the processor time that the waiting steps leave.
    "waiting" steps leave processors idle, but run one at a time, because they have real deadlines and some use fixed
    ports. A "busy" step has the machine to itself.
    check: what Verification calls it.
    sample, full: the arguments that replace SIZE in the command, in a release and in a full run.
    """

    kind: Literal["simulated", "waiting", "busy"]
    check: str
    command: str
    sample: str = ""
    full: str = ""


def full_run_of(name: str) -> str:
    """Return the name under which the full runs of a step are recorded. They neither pass nor fail a release."""
    return f"{name}-full"


def step_of(run: str) -> str:
    """Return the name of a step, given that name or the name of its full run."""
    return run.removesuffix("-full")


def size_of(run: str) -> str:
    """Return the arguments that give a step, or its full run, its size."""
    step = STEPS[step_of(run)]
    return step.sample if run in STEPS else step.full


def command_of(run: str) -> str:
    """Return the command of a step, or of its full run."""
    return STEPS[step_of(run)].command.replace("SIZE", size_of(run))


MARKS = {
    "readme": "core and not long and not root",
    "tests": "not core and not long and not root",
    "long": "long and not root",
    "root": "root",
}
"""Each test is selected by exactly one of these. The steps `hosts` and `crowd` take over a few files."""

_OPTIONS = "--durations=20 --hypothesis-seed=$SEED"
_PYTEST = f"-m pytest -n 4 --dist worksteal {_OPTIONS}"
_PYTEST_OF_LONG = f"-m pytest -n 2 --dist worksteal {_OPTIONS}"
"""One long test can keep two cores busy with a dozen processes. Four at once starve their nodes past real deadlines."""
_AS_USER = "PAXOSKV_LONG_TESTS=1 PAXOSKV_REQUIRE_BROWSER=1 .ci/without-root --or-fail"
_ON_OTHER_SQLITE = f"{_AS_USER} .ci/other-sqlite --or-fail"
_AS_ROOT = "{ test $(id -u) = 0 || ! echo 'This step needs root.'; } && PAXOSKV_LONG_TESTS=1"
_CROWD = "tests/cluster/test_crowd.py"
"""Its TLS handshakes need all cores. Beside other long tests, a slow machine cannot finish them in time."""
_EXAMPLES = "tests/cluster/test_tutorial.py tests/*/test_manual.py"
_SIMULATE = "nice -n 19 paxoskv simulate --first-seed $SEED"
_PROGRESS = "nice -n 19 python -m tests.paxos.progress"
_VERIFY = "paxoskv verify --seed $SEED"
_MEMORY = f"{_VERIFY} --seconds 10 --faults memory"


STEPS = {
    # Only a run of 1,000 seeds fails if it misses a rare event.
    "seeds": Step("simulated", "`simulate` with 1,000 seeds", f"{_SIMULATE} --seeds 1000"),
    "slowness": Step(
        "simulated", "Simulated slowness", f"{_SIMULATE} --faults slowness SIZE", "--seeds 20", "--seeds 60"
    ),
    "overload": Step(
        "simulated", "Simulated overload", f"{_SIMULATE} --faults overload SIZE", "--seeds 10", "--seeds 20"
    ),
    "deploys": Step(
        "simulated",
        "Seeds of deploys",
        "nice -n 19 python -m scripts.deploy.seeds SIZE --first-seed $SEED",
        sample="30",
        full="100",
    ),
    "progress": Step(
        "simulated",
        "Progress of three and five nodes",
        f"{_PROGRESS} 3 && {_PROGRESS} 5 SIZE --seed $SEED",
        sample="--sample 500",
        full="--sample 2000",
    ),
    "lint": Step("waiting", "Lint, types and the site", "make lint docs"),
    "upgrade": Step(
        "waiting", "A rolling upgrade and a rollback", "python -m scripts.upgrade --tls --round-trip-ms 150"
    ),
    "slow-syncs": Step(
        "waiting",
        "Slow syncs, by cluster size",
        f"for nodes in SIZE; do {_VERIFY} --nodes $nodes --seconds 30 --faults slow-fsync-kill || exit; done",
        sample="3",
        full="3 5",
    ),
    "hung-disks": Step(
        "waiting",
        "Hung disks, by cluster size",
        f"for nodes in SIZE; do {_VERIFY} --nodes $nodes --seconds 60 --faults hung-disks || exit; done",
        sample="5",
        full="3 5",
    ),
    "verify": Step(
        "waiting",
        "`verify` with five nodes, and with recipes",
        f"{_VERIFY} --seconds 30 --nodes 5 && {_VERIFY} --seconds 60 --recipes",
    ),
    "hosts": Step("waiting", "The tests inside real servers", f"{_AS_USER} python {_PYTEST} tests/hosts"),
    "etcd": Step(
        "waiting",
        "The suites of `make etcd`",
        "python -m scripts.etcd --no-skip SIZE",
        sample="etcdctl differential patroni",
    ),
    "redis-py": Step("waiting", "redis-py's tests of its locks", "python -m scripts.redis_py"),
    "windows": Step("waiting", "The clients and commands under Wine", "python -m scripts.windows"),
    "readme": Step(
        "busy",
        "The README in a fresh clone, with the core tests",
        f"""{_ON_OTHER_SQLITE} scripts/release/readme.sh ARGS="{_OPTIONS} -m '{MARKS["readme"]}'\"""",
    ),
    "tests": Step(
        "busy",
        "The other short tests",
        f"{_ON_OTHER_SQLITE} python {_PYTEST} --ignore=tests/hosts -m '{MARKS['tests']}'",
    ),
    "crowd": Step("busy", "The test of a crowd of clients", f"{_AS_USER} python {_PYTEST} {_CROWD}"),
    "long": Step(
        "busy",
        "The long tests",
        f"{_AS_USER} python {_PYTEST_OF_LONG} --ignore=tests/hosts --ignore={_CROWD} -m '{MARKS['long']}'",
    ),
    "root": Step("busy", "The tests that need root", f"{_AS_ROOT} python {_PYTEST} -m '{MARKS['root']}'"),
    "memory": Step("busy", "`verify` with little memory", f"{_MEMORY} && {_MEMORY} --tls"),
    "endurance": Step(
        "busy",
        "Endurance",
        "python -m scripts.endurance --seed $SEED SIZE",
        sample="--units 1000 --rounds 4 --session-s 20",
    ),
    "growth": Step(
        "busy",
        "Growth of the recipes' cost",
        "python -m scripts.measure growth SIZE --workers 5 --units 2000",
        sample="--recipe Lock",
        full="--recipe Lock --recipe Queue.claim",
    ),
    "previous": Step(
        "busy",
        "The examples in the manual of the previous release",
        f"{_AS_USER} env MANUAL_OF_PREVIOUS_RELEASE=1 python {_PYTEST} {_EXAMPLES}",
    ),
    "mutants": Step("busy", "Mutants", "python -m scripts.mutants SIZE", sample="--recent --count 60"),
    "fuzz": Step(
        "busy",
        "Fuzzing",
        "python -m scripts.fuzz --jobs 2 SIZE --seed $SEED",
        sample="--inputs 100000",
        full="--inputs 300000",
    ),
}

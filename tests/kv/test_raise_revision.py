"""A jump of the revision, as `import --from-etcd` makes it."""

import pytest

from paxoskv.kv import commands
from paxoskv.kv.history.recent_changes import Compacted
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state_machine import Machine
from paxoskv.verification.simulator.reference.model import Model
from tests.kv.driver import Driver, record_at

pytestmark = pytest.mark.core


def test_the_history_starts_again_at_the_new_revision():
    kv = Driver(sessions=2)
    kv.put(b"gone", b"1")
    kv.delete(b"gone")
    kv.put(b"k", b"1")
    assert kv.one(commands.raise_revision(2, 1, 0, 1000))[1] == 1000
    assert kv.put(b"k", b"2")[1] == 1001
    assert kv.one(commands.raise_revision(2, 2, 1, 500))[1] == 1001, "it never goes back"
    restarted = Machine(KvLimits())
    loading = restarted.loading()
    for piece in kv.machine.snapshot():
        loading.take(piece)
    restarted.loaded(loading)
    for machine in kv.machine, restarted:
        assert [revision for revision, _ in machine.events(1001, 1001)] == [1001]
        assert record_at(machine, b"k", 1000)[0] == b"1"
        with pytest.raises(Compacted):
            list(machine.events(1000, 1001))


def test_the_model_of_the_simulator_jumps_alike():
    machine, model = Machine(KvLimits()), Model(KvLimits())
    log = [
        commands.open_session(),
        commands.put(1, 1, 0, b"k", b"1"),
        commands.raise_revision(1, 2, 0, 50),
        commands.put(1, 3, 0, b"k", b"2"),
        commands.raise_revision(1, 4, 0, 51),
    ]
    for slot, command in enumerate(log, start=1):
        value = commands.encode_batch(0, [command])
        assert machine.apply(slot, value) == model.apply(slot, value)
    assert machine.compacted_revision == model.compacted_at(len(log)) == 50
    assert record_at(machine, b"k", 50) == model.past.record_in(b"k", 50)

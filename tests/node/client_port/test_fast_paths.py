"""Requests that a node serves together get the answers that they get one by one, whoever sends them (P56)."""

from itertools import count
from random import Random

import pytest

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv import commands
from paxoskv.net import protocol
from paxoskv.node.client_port.batched_requests import Bundles
from paxoskv.node.client_port.clients import ClientStream
from paxoskv.node.request_types import Caller
from tests.cluster.wire import wire
from tests.kv.logs import FOUNDING, KEYS, new_permissions
from tests.node.client_port.ports import Port
from tests.node.lab import OPEN, Answers, do
from tests.security import PLAIN
from tests.support import eventually, seeds

pytestmark = pytest.mark.core

SESSIONS = {"root": 1, "ana": 2, "bob": 3}


def on_behalf(user, command):
    return command if user is None else pack((commands.ON_BEHALF, 0, 0, 0, user, command))


class Users:
    """A node with users, and random requests for them. Most are permitted or denied, and a few are malformed."""

    def __init__(self, seed):
        self.port, self.random, self._seqs = Port(), Random(seed), count(1)
        self.machine = self.port.lab.engine.machine
        self._apply([on_behalf(user, OPEN) for user in SESSIONS])
        self._govern(FOUNDING)

    def _apply(self, batch):
        self.port.lab.engine.propose(commands.encode_batch(0, batch))
        self.port.lab.settle()

    def _govern(self, actions):
        self._apply([on_behalf("root", commands.govern(*self._header("root"), one)) for one in actions])

    def _header(self, user):
        seq = next(self._seqs)
        return SESSIONS.get(user, 2), seq, max(0, seq - 9)

    def turns(self):
        """Yield the user of each bundle and its keys, while the permissions change."""
        random = self.random
        for turn in range(100):
            if turn % 5 == 0:
                self._govern(new_permissions(random))
            keys = random.choices(random.sample(KEYS, 2), k=random.randrange(2, 5))
            keys += random.choices([b"", bytes(65)], k=random.random() < 0.1)
            yield random.choices(["ana", "bob", "root", "ghost", None], (9, 9, 1, 1, 1))[0], keys

    def put(self, user, key):
        header = self._header(user if self.random.random() < 0.95 else "root")
        kinds = commands.put(*header, key, b"%d" % header[1]), commands.put(*header, key, b"", 7)
        return self.random.choices([*kinds, commands.put_expiring(*header, key, b"", 10**7)], (12, 1, 3))[0]

    def outcome(self, answers):
        """Return the answers, and the state after them."""
        return answers, self.machine.revision, [self.machine.store.packed(key) for key in KEYS]


async def answers_at_the_client_port(seed):
    users, outcomes = Users(seed), []
    async with PLAIN.listening(lambda: ClientStream(users.port.clients)) as number, wire(number) as client:
        client.send(protocol.MAGIC, protocol.PROTOCOL, [protocol.BUNDLES])
        await client.receive()
        (stream,) = users.port.clients._streams
        for user, keys in users.turns():
            stream.caller = Caller("", user)
            puts = [(protocol.WRITE, n, users.put(user, key)) for n, key in enumerate(keys, 1)]
            gets = [(protocol.GET, n, protocol.LINEARIZABLE, key) for n, key in enumerate(keys, 1)]
            for requests in (puts, gets):
                client.send(*requests)
                answers = []
                while len(answers) < len(requests):
                    said = await client.receive()
                    answers += said if type(said[0]) is tuple else [said]
                outcomes.append(users.outcome(sorted(answers)))
    await eventually(lambda: not len(users.port.clients))
    return outcomes


@pytest.mark.parametrize("seed", seeds(2))
async def test_bundles_of_puts_and_gets_are_answered_as_single_requests_are(seed, monkeypatch):
    together = await answers_at_the_client_port(seed)
    statuses = {status for answers, *_ in together for _, status, *_ in answers}
    assert statuses >= {protocol.OK, protocol.DENIED, protocol.BAD_REQUEST, protocol.TOO_LARGE}
    for name in ("parse_writes", "parse_gets"):
        monkeypatch.setattr(Bundles, name, lambda *_: None)
    for one, other in zip(together, await answers_at_the_client_port(seed), strict=True):
        assert one == other


def answers_to_a_follower(seed, is_together):
    """Return the outcomes of forwarded writes, and how many bundles were taken as a whole. Some numbers come twice."""
    users, outcomes, numbers, taken = Users(seed), [], count(2), 0
    router = users.port.service.router
    for user, keys in users.turns():
        answers = Answers()
        writes = [
            (0, next(numbers) - (users.random.random() < 0.05), on_behalf(user, users.put(user, key))) for key in keys
        ]
        if is_together and (act := router.write_all_forwarded(writes, answers)):
            taken += 1
            do(act)
        else:
            for _, number, command in writes:
                do(router.write_forwarded(command, answers.waiter(number)))
        users.port.lab.settle()
        outcomes.append(users.outcome(answers.got))
    return outcomes, taken


@pytest.mark.parametrize("seed", seeds(2))
async def test_forwarded_puts_are_answered_together_as_they_are_one_by_one(seed):
    together, taken = answers_to_a_follower(seed, is_together=True)
    assert 0 < taken < len(together)
    for one, other in zip(together, answers_to_a_follower(seed, is_together=False)[0], strict=True):
        assert one == other

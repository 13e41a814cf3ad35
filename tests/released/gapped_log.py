"""Applies a random log whose sequence numbers have gaps, and prints all that a node's sessions show after each slot.

It uses only what the previous release has too. Either version runs it: `python gapped_log.py SEEDS`.
"""

import sys
from hashlib import sha256
from random import Random

from paxoskv.kv import commands, operations
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.state_machine import Machine

LIMITS = KvLimits(session_replies_max=12, session_reply_bytes_max=1000, session_idle_ms=40)
SLOTS = 150


def command(random, session, numbers):
    """Return a new write, a late one or a repeated one. numbers: those that the session has used, ascending."""
    numbers.append(numbers[-1] + random.choice((1, 1, 2, random.randrange(1, 1 << 40))))
    seq = random.choice(numbers[1:][-random.choice((1, 1, 1, 6)) :])
    floor = random.choice(numbers[-random.choice((3, 30)) :]) + random.choice((-1, 0, 0, 1))
    head = session, seq, random.choice((0, max(0, min(floor, seq - 1))))
    key, value = b"%d" % random.randrange(4), bytes(random.choice((0, 5, 300)))
    kinds = {
        commands.put(*head, key, value): 60,
        commands.put_expiring(*head, key, value, 20): 10,
        commands.write(*head, operations.put_with(key, value, 0, operations.PREVIOUS)): 15,
        commands.delete(*head, key): 10,
        commands.close_session(*head): 1,
    }
    return random.choices(list(kinds), list(kinds.values()))[0]


def reloaded(machine):
    """Return a machine that has loaded the snapshot of another."""
    other = Machine(LIMITS)
    loading = other.loading()
    for piece in machine.snapshot():
        loading.take(piece)
    other.loaded(loading)
    return other


def sessions_of(table):
    """Yield each session with all its replies."""
    for number, session in table._by_activity.items():
        replies = ((seq, one if isinstance(one, tuple) else one.reply()) for seq, one in session.replies.items())
        yield number, session.acked, session.active_ms, *replies


def run(seed):
    """Yield a line for each slot: the codes of its replies, the digest, and a hash of the replies and the sessions."""
    random, machine, numbers = Random(seed), Machine(LIMITS), {}
    for slot in range(1, SLOTS + 1):
        sessions = [max(1, machine.session_table.opened - random.randrange(3)) for _ in range(2)]
        chosen = sorted(random.choices(sessions, k=random.choice((1, 2, 12))))
        batch = [command(random, session, numbers.setdefault(session, [0])) for session in chosen]
        batch += [commands.open_session()] * (slot % 20 == 1)
        replies = machine.apply(slot, commands.encode_batch(random.randrange(4), batch))
        table = machine.session_table
        kept = list(sessions_of(table))
        totals = table.reply_bytes, table._tally.bare, table._tally.size_bytes
        state = sha256(repr((replies, kept, totals)).encode()).hexdigest()
        codes = " ".join(str(reply[0]) for reply in replies)
        yield f"{codes} | {seed} {slot} {machine.digest()} {state}\n"
        if random.random() < 0.05:
            machine = reloaded(machine)


if __name__ == "__main__":
    for seed in range(int(sys.argv[1])):
        sys.stdout.writelines(run(seed))

"""The users of the application. They send requests, sometimes give up early, and record the answers."""

from __future__ import annotations

import asyncio
from collections import Counter
from random import Random

import aiohttp

from scripts.soak.app.service import ACCOUNTS, LIMIT_S

PATIENCE_S = 3 * LIMIT_S
_WORK_S_MAX = 0.8
_SHORT_S = (0.005, 1.0)

_WAYS = {"book": 6, "book-blocking": 2, "jobs/put": 3, "jobs/take": 3, "orders/put": 2, "orders/handle": 2}
"""What visitors do, and how often."""


class Books:
    """Whether each order was written, according to its answer: yes, no or maybe. Kinds: bookings, jobs, orders."""

    def __init__(self) -> None:
        self.written: dict[str, dict[str, str]] = {"bookings": {}, "jobs": {}, "orders": {}}
        self.answers: Counter[str] = Counter()

    def of(self, kind: str, word: str) -> set[str]:
        """Return the orders of a kind that got this answer."""
        return {order for order, said in self.written[kind].items() if said == word}


class Visitor:
    """One user. rate: its requests per second."""

    def __init__(self, session: aiohttp.ClientSession, url: str, books: Books, seed: str, rate: float) -> None:
        self._session = session
        self._url = url
        self._books = books
        self._random = Random(seed)
        self._rate = rate
        self._name = seed
        self._asked = 0

    async def visit(self, until: asyncio.Event) -> None:
        """Send requests until the event is set."""
        while not until.is_set():
            self._asked += 1
            await self._ask(self._random.choices([*_WAYS], [*_WAYS.values()])[0], f"{self._name}-{self._asked}")
            await asyncio.sleep(self._random.expovariate(self._rate))

    async def _ask(self, way: str, order: str) -> None:
        """Make one request. Some name a short time limit, and some visitors hang up in the middle."""
        random = self._random
        kind, _, verb = way.partition("/")
        path = f"{way}/{order}" if verb else f"{way}/{random.randrange(ACCOUNTS)}/{order}"
        headers = {"limit": f"{random.uniform(*_SHORT_S):.3f}"} if random.random() < 0.2 else {}
        patience_s = random.uniform(*_SHORT_S) if random.random() < 0.2 else PATIENCE_S
        work = {"work_s": f"{random.uniform(0, _WORK_S_MAX):.3f}"}
        written = "maybe"
        try:
            async with (
                asyncio.timeout(patience_s),
                self._session.post(f"{self._url}/{path}", headers=headers, params=work) as response,
            ):
                written = response.headers.get("written", "maybe")
                answer = str(response.status)
                if response.status == 503:
                    answer = await response.text()
        except TimeoutError:
            answer = "hung up" if patience_s < PATIENCE_S else "silence"
        except aiohttp.ClientError:
            answer = "cut off"
        self._books.answers[answer] += 1
        if verb not in ("take", "handle"):
            self._books.written["bookings" if not verb else kind][order] = written

"""The connection to SQLite, whose statements run on a thread of their own."""

import asyncio
import threading

import pytest

from paxoskv.storage.sqlite_connection import Connection
from tests.support import eventually

pytestmark = pytest.mark.core


async def test_statements_run_to_their_end_although_their_callers_are_cancelled(tmp_path):
    """P40, for a statement that is running and for one that waits behind it."""
    has_begun, may_end = threading.Event(), threading.Event()

    def held(number):
        has_begun.set()
        may_end.wait()
        return number

    (tmp_path / "numbers.db").touch()
    connection = await Connection.open(tmp_path / "numbers.db")
    try:
        await connection._connection.create_function("held", 1, held)
        await connection.query("CREATE TABLE numbers (number)")
        statements = "INSERT INTO numbers VALUES (held(1)), (held(2))", "INSERT INTO numbers VALUES (3)"
        callers = [asyncio.create_task(connection.query(statement)) for statement in statements]
        await eventually(has_begun.is_set)
        for caller in callers:
            caller.cancel()
        await asyncio.wait(callers)
        assert all(caller.cancelled() for caller in callers)
        may_end.set()
        assert await connection.query("SELECT number FROM numbers ORDER BY number") == [(1,), (2,), (3,)]
    finally:
        may_end.set()
        await connection.close()

"""The examples of the manual's page on tasks and queues."""

import pytest

from tests.manual import read, shown
from tests.support import wait_for


def test_the_first_example_puts_the_call_that_the_page_shows(paxoskv_redirect, capsys):
    exec(shown("docs/queues.md", "def confirm("), example := {})
    with example["kv"]:
        assert example["tasks"].run_ready() == 1
    assert capsys.readouterr().out == "confirming order 7 to ana\n"
    assert f"`{example['confirm'].call('ana', example['Order'](7)).decode()}`" in read("docs/queues.md")


def test_the_example_runs_a_reminder_and_keeps_a_schedule(paxoskv_redirect):
    client = pytest.importorskip("fastapi.testclient").TestClient
    exec(shown("docs/queues.md", "FastAPI("), example := {})
    for number in (1, 2):  # A program's tests start it more than once.
        with client(example["app"]) as web:
            assert web.put("/7/report", params={"cron": "0 6 1 1 *", "timezone": "Europe/Berlin"}).status_code == 200
            assert web.put("/7/report", params={"cron": "daily"}).status_code == 422
            assert web.put("/7/reminder", params={"at": "2020-01-01T00:00:00Z"}).status_code == 200
            wait_for(lambda number=number, web=web: web.portal.call(example["kv"].get, "sent").value == b"%d" % number)
            assert list(web.get("/7").json()) == ["7/report"]
            assert [web.delete("/7/report").json() for _ in range(2)] == [True, False]

"""To an application, the client's log looks like a plain logger."""

import logging
from unittest import mock

import pytest

from paxoskv.client_process.safe_logging import Log

pytestmark = pytest.mark.core


@pytest.mark.parametrize("method", ["warning", "error", "exception"])
def test_a_message_passes_a_replaced_method_and_otherwise_names_its_caller(caplog, method):
    log = Log(__name__)
    with mock.patch.object(logging.getLogger(__name__), method) as replaced:
        getattr(log, method)("%s", "first")
    getattr(log, method)("%s", "second")
    assert replaced.call_args.args == ("%s", "first")
    assert [(record.message, record.pathname) for record in caplog.records] == [("second", __file__)]

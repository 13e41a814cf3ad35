"""Fixtures of the tests of tasks."""

from tests.recipes.queue.conftest import either_way as either_way, program as program

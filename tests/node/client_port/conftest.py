"""Fixtures of the tests of the client port."""

from tests.security import security as security

"""What the tests under gevent and eventlet share."""

from importlib.util import find_spec

import pytest


def patching(library):
    """Return the code with which a program lets gevent or eventlet patch it."""
    if find_spec(library) is None:
        pytest.skip(f"{library} is not installed")
    call = {"gevent": "from gevent import monkey; monkey.patch_all()", "eventlet": "eventlet.monkey_patch()"}[library]
    return f"import warnings; warnings.simplefilter('ignore'); import {library}; {call}\n"

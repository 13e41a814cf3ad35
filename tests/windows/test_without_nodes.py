"""On Windows everything can be imported, and what needs a node says so. Without Wine, an imitation stands in."""

import pytest

from tests.windows import programs
from tests.windows.laptop import WINDOWS_PYTHON, Laptop, output_of

REMEDY = "does not work on Windows: run it in WSL or in a container"

USERS_TESTS = """
import unittest
import paxoskv.testing

def test_cluster(paxoskv_cluster): assert False
def test_module_cluster(paxoskv_module_cluster): assert False
def test_session_cluster(paxoskv_session_cluster): assert False
def test_node(paxoskv_node): assert False
def test_redirect(paxoskv_redirect): assert False
def test_something_else(): pass

class Jobs(unittest.TestCase):
    def setUp(self): self.enterContext(paxoskv.testing.redirect())
    def test_job(self): assert False
"""


@pytest.fixture
def run(wine, tmp_path):
    laptop = Laptop(tmp_path, {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "COLUMNS": "200"})

    def run(*arguments):
        with laptop.python("-m", *([] if WINDOWS_PYTHON else ["tests.windows.imitation"]), *arguments) as process:
            return output_of(process).decode()

    return run


def test_every_public_name_can_be_imported(run):
    assert run(programs.__name__, "import_all_names") == ""


def test_serve_is_refused_when_it_would_start_a_node(run, tmp_path):
    assert run(programs.__name__, "serve").splitlines() == [f"paxoskv.serve {REMEDY}"] * 6
    assert list(tmp_path.iterdir()) == []


def test_the_fixtures_skip_with_the_remedy(run, tmp_path):
    (tmp_path / "test_shop.py").write_text(USERS_TESTS)
    out = run("pytest", "-p", "paxoskv.pytest_plugin", "-q", "-rs", "test_shop.py")
    assert "1 passed, 6 skipped" in out
    assert all(REMEDY in line for line in out.splitlines() if line.startswith("SKIPPED")), out

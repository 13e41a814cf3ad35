"""Recipes reach the client through its public calls, `internals_for_recipes` and `LeasedKey`."""

import ast
from pathlib import Path

from paxoskv import recipes

OF_THE_CLIENT = {"_state", "_entered", "_kept", "_owner", "_deadline_s", "_next_batch"}
CLIENT_OBJECTS = ("kv", "lease", "watch", "typed")
BEHIND_LEASED_KEY = ("leased_key.py", "key_loss_detection.py")


def private_uses(source):
    return [
        ast.unparse(node)
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Attribute) and node.attr.startswith("_") and not node.attr.endswith("__")
        if (owner := ast.unparse(node.value)).endswith(CLIENT_OBJECTS)
        or (owner != "self" and node.attr in OF_THE_CLIENT)
    ]


def test_no_recipe_uses_a_private_name_of_the_client():
    found = {path.name: private_uses(path.read_text()) for path in Path(recipes.__file__).parent.rglob("*.py")}
    assert {name: uses for name, uses in found.items() if uses and name not in BEHIND_LEASED_KEY} == {}


def test_the_search_finds_private_names():
    assert private_uses("self._kv._prefix; a._entered; self._state; kv.get") == ["self._kv._prefix", "a._entered"]

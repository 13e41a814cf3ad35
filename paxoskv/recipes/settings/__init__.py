"""A program's settings as a typed object that is always current.

`live` follows the keys and writes them. All other modules are pure:

- `last_valid_values` decides which stored values are in use, and which are held back.
- `fields` builds the object from keys and values, with `plain` for dataclasses and structs, and `models` for pydantic.
- `copy_defaults` copies defaults, and `key_layout` has the rules for keys that all writers share.
- `value_encoding` converts between stored text and JSON values, and `scalar_parsing` knows how people type numbers and
  times.
- `shapes` describes a type in the same way for all kinds of class.

They read pydantic's `__pydantic_*__` attributes, because only those show a class's validators and hooks.
"""

from __future__ import annotations

from paxoskv.recipes.settings.live import Settings

__all__ = ["Settings"]

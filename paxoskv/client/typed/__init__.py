"""Typed values: Python objects that are stored as JSON, or by a codec of the program.

Where to start reading: `views` (what `Store.typed` returns), then `codecs` (from a value to bytes and back).

- `read_back` and `repeated_keys` find what a write would lose.
- `unknown_fields` keeps what a newer program has stored, with the help of `value_parts`.
- `data_keys` knows the keys that a view hides.
- `class_fields` and `type_hints` inspect the program's classes and annotations.
"""

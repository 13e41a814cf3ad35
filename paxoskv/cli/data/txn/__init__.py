"""Parses transactions for `paxoskv txn`, from a line-based syntax or from JSON.

Both parsers build a `Plan` from the same fields, so operations have the same names and checks in both.

Where to start reading: `operation_fields` (the fields of operations and comparisons), `text_parser` and `json_parser`
(the two parsers), `results` (the output).
"""

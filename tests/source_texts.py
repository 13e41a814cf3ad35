"""Reads the texts that the source builds."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[1] / "paxoskv"
VALUE = "\0"
"""Stands for whatever is put into a text at run time."""

_FIELD = re.compile(r"%(\(\w+\))?[sdr]|\{\d*\}")


def text_of(node: ast.AST) -> str:
    """Return the text that an expression builds. The constants of a module are part of the text, and no values."""
    match node:
        case ast.Constant(value=str(text)):
            return _FIELD.sub(VALUE, text)
        case ast.JoinedStr(values=parts):
            return "".join(part.value if isinstance(part, ast.Constant) else text_of(part.value) for part in parts)
        case ast.BinOp(op=ast.Add(), left=left, right=right):
            return text_of(left) + text_of(right)
        case ast.Attribute(value=template, attr="format"):
            return re.sub(r"\{\w+\}", VALUE, text_of(template))
        case ast.Name(id=name) if name.isupper():
            return name
    return VALUE


def texts_in(source: str) -> Iterator[tuple[int, str]]:
    """Yield the line and the text of each expression, except for docstrings."""
    tree = ast.parse(source)
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant | ast.JoinedStr | ast.BinOp | ast.Attribute) and node not in docstrings:
            yield node.lineno, text_of(node)

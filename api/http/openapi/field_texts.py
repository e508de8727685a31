"""Reads the docstrings under the fields of a class, so that the OpenAPI document can describe the fields.

Python does not keep these strings at run time, so they are read from the source, which an installed package has too.
Each module is parsed once.
"""

from __future__ import annotations

import ast
import inspect
import sys
from functools import cache
from typing import TYPE_CHECKING

from msgspec import Struct, structs

if TYPE_CHECKING:
    from collections.abc import Mapping


def texts_of_fields(kind: type) -> dict[str, str]:
    """Return the docstrings of the class's fields, including inherited fields, by the names that clients see."""
    texts: dict[str, str] = {}
    for base in reversed(kind.__mro__):
        texts |= _texts_of_module(base.__module__).get(base.__qualname__, {})
    public_names = {field.name: field.encode_name for field in structs.fields(kind)} if issubclass(kind, Struct) else {}
    return {public_names.get(name, name): text for name, text in texts.items()}


@cache
def _texts_of_module(name: str) -> Mapping[str, dict[str, str]]:
    """Return a module's field docstrings by class and field. The result is empty if the module has no source."""
    try:
        source = inspect.getsource(sys.modules[name])
    except (OSError, TypeError):
        return {}
    classes = (node for node in ast.parse(source).body if isinstance(node, ast.ClassDef))
    return {node.name: _texts_of_class(node) for node in classes}


def _texts_of_class(node: ast.ClassDef) -> dict[str, str]:
    texts = {}
    for field, following in zip(node.body, node.body[1:], strict=False):
        match field, following:
            case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                texts[name] = in_one_line(text)
    return texts


def in_one_line(text: str) -> str:
    """Return the text with the lines of each paragraph joined. Blank lines between paragraphs are kept."""
    return "\n\n".join(" ".join(paragraph.split()) for paragraph in inspect.cleandoc(text).split("\n\n"))

"""Writes out the `__init__` of dataclasses in the copies of the sources that mypyc compiles.

mypyc leaves the `__init__` that `dataclass` generates to the interpreter, which makes such an object many times as
costly to create as one with a written `__init__`. A round of replication creates dozens of them for each partition.

Only plain dataclasses get one. A class that is frozen, or has a base class, a default factory or any other special
feature, keeps the generated method. So a class behaves the same in its source and in compiled code.
"""

import ast
import re
from typing import Final

PLAIN_DECORATOR: Final = re.compile(r"dataclass(\(((slots=True|kw_only=True|eq=False)(, )?)*\))?")
SPECIAL_TYPES: Final = re.compile(r"\b(ClassVar|Final|InitVar|KW_ONLY)\b")


def with_constructors(source: str) -> str:
    """Return the source with an `__init__` in each plain dataclass.

    The method takes the empty line after its class, so the line numbers in tracebacks stay those of the real source.
    """
    lines = source.split("\n")
    for node in ast.parse(source).body:
        if isinstance(node, ast.ClassDef) and (method := _constructor(node)) is not None:
            assert node.end_lineno is not None
            if not lines[node.end_lineno]:
                lines[node.end_lineno] = method
    return "\n".join(lines)


def _constructor(node: ast.ClassDef) -> str | None:
    """Return the class's `__init__` as one line, or None unless the class is a plain dataclass."""
    decorators = " ".join(map(ast.unparse, node.decorator_list))
    methods = {member.name for member in node.body if isinstance(member, ast.FunctionDef)}
    if not PLAIN_DECORATOR.fullmatch(decorators) or node.bases or methods & {"__init__", "__post_init__"}:
        return None
    fields = [member for member in node.body if isinstance(member, ast.AnnAssign)]
    parameters = [parameter for parameter in map(_parameter, fields) if parameter is not None]
    if not fields or len(parameters) < len(fields):
        return None
    first = "self, *" if "kw_only" in decorators else "self"
    body = "; ".join("self.{0} = {0}".format(ast.unparse(field.target)) for field in fields)
    return f"    def __init__({first}, {', '.join(parameters)}) -> None: {body}"


def _parameter(field: ast.AnnAssign) -> str | None:
    """Return the parameter for a field, or None if the field needs more than an assignment."""
    parameter = f"{ast.unparse(field.target)}: {ast.unparse(field.annotation)}"
    default = field.value
    if SPECIAL_TYPES.search(parameter):
        return None
    if isinstance(default, ast.Call):
        options = {keyword.arg: keyword.value for keyword in default.keywords}
        if ast.unparse(default.func) != "field" or not options.keys() <= {"default", "repr"}:
            return None
        default = options.get("default")
    return parameter if default is None else f"{parameter} = {ast.unparse(default)}"

"""Generates the reference of the Python client from its signatures and docstrings.

It reads the sources, because Python does not keep the docstrings of attributes at run time.
"""

import ast
import functools
import inspect
import sys
import textwrap
from collections.abc import Iterator
from itertools import groupby, zip_longest
from types import ModuleType
from typing import Any, Final, TypeAlias

import kraft_log
from kraft_log import failed_work, inbox, outbox, tasks, testing
from kraft_log.core.protocol.calls import CommonOptions, GivenOptions
from scripts.manual.markup import fenced, page, prose, table

Function: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef
WIDTH: Final = 88
MODULES: Final = ("client", "async_client", "records", "errors", "tasks", "outbox", "inbox", "failed_work", "testing")
"""The modules that define the public names, in the order of the page."""
ABOUT_CLASSES: Final = """These are the public names of `kraft_log` and its modules `tasks`, `outbox`, `inbox`,
`failed_work` and `testing`. [The Python client](python-client.md) explains how they behave when something fails.
In the async classes, `(...)` stands for the same arguments as in the blocking class."""
ABOUT_OPTIONS: Final = """`kraft.api` has a method for each [route](routes.md).
`kraft.api.using(...)` returns the same methods with other options:"""


def classes() -> str:
    modules = (kraft_log, tasks, outbox, inbox, failed_work, testing)
    exported = [getattr(module, name) for module in modules for name in module.__all__]
    public: list[Any] = sorted(
        filter(callable, exported),
        key=lambda definition: (MODULES.index(definition.__module__.split(".")[1]), _node(definition).lineno),
    )
    blocks = [ABOUT_CLASSES]
    for definition in public:
        prefix = (
            "" if definition.__name__ in kraft_log.__all__ else definition.__module__.removeprefix("kraft_log.") + "."
        )
        blocks.append(f"## `{prefix}{definition.__name__}`")
        node = _node(definition)
        blocks += (
            _class(definition, public)
            if isinstance(node, ast.ClassDef)
            else _function(node, definition, definition.__name__)
        )
    options = _attribute_table("option", _node(GivenOptions).body + _node(CommonOptions).body)
    blocks += ["## Options of `kraft.api`", ABOUT_OPTIONS, options]
    return page("Python classes", "the docstrings in kraft_log/", blocks)


@functools.cache
def _tree(module: ModuleType) -> ast.Module:
    return ast.parse(inspect.getsource(module))


def _node(definition: Any) -> ast.ClassDef | Function:
    """Return the definition of a class or a function."""
    body = _tree(sys.modules[definition.__module__]).body
    return next(node for node in body if isinstance(node, ast.ClassDef | Function) and node.name == definition.__name__)


def _class(cls: type, public: list[Any]) -> Iterator[str]:
    """Describe a class. An async class links to its blocking twin for what is the same in both."""
    yield from _docstring(_node(cls))
    yield from (f"It is a {_link(base.__name__)}." for base in cls.__mro__[1:] if base in public)
    body = _body(cls, public)
    methods = _methods(body)
    twin = next((other for other in public if cls.__name__ == f"Async{other.__name__}"), None)
    twin_name, twin_methods = (twin.__name__, _methods(_body(twin, public))) if twin else ("", {})
    if constructor := methods.get("__init__"):
        body += constructor.body
        if not (ast.get_docstring(constructor) or "Do not create").startswith("Do not create"):
            if _has_same_arguments(constructor, twin_methods.get("__init__")):
                yield f"It takes the arguments of {_link(twin_name)}."
            else:
                yield from _function(constructor, cls, cls.__name__)
    yield _attribute_table("attribute", body)
    for name, method in methods.items():
        if name.startswith("_") or _is_property(method):
            continue
        if ast.get_docstring(method) == f"Do the same as `{name.removeprefix('a')}`.":
            continue  # the class's own text says that it has async twins
        yield f"### `{cls.__name__}.{name}`"
        twin_method = f"{twin_name}.{name}"
        if method is twin_methods.get(name):
            yield f"This is the same method as {_link(twin_method)}."
            continue
        is_explained = f"`{twin_method}`" in (ast.get_docstring(method) or "")
        omits_arguments = is_explained and _has_same_arguments(method, twin_methods.get(name))
        yield fenced("python", _signature(method, cls, name, omits_arguments=omits_arguments))
        yield from (block.replace(f"`{twin_method}`", _link(twin_method)) for block in _docstring(method))


def _body(cls: type, public: list[Any]) -> list[ast.stmt]:
    """Return the statements of a class, after all that it inherits from classes that have no section of their own."""
    bases = [base for base in cls.__mro__[1:] if base.__module__.startswith("kraft_log.") and base not in public]
    return [node for owner in (*bases, cls) for node in _node(owner).body]


def _methods(body: list[ast.stmt]) -> dict[str, Function]:
    return {node.name: node for node in body if isinstance(node, Function)}  # the last of several overloads counts


def _has_same_arguments(function: Function, other: Function | None) -> bool:
    return other is not None and ast.dump(function.args) == ast.dump(other.args)


def _link(name: str) -> str:
    return f"[`{name}`](#{name.replace('.', '').lower()})"


def _function(node: Function, owner: object, name: str) -> list[str]:
    return [fenced("python", _signature(node, owner, name)), *_docstring(node)]


def _signature(node: Function, owner: object, name: str, *, omits_arguments: bool = False) -> str:
    """Return a signature without `self`. A default that is a constant of the owner's module is shown as its value."""
    constants = vars(sys.modules[owner.__module__])

    def shown(argument: ast.arg, default: ast.expr | None = None) -> str:
        if isinstance(default, ast.Name) and default.id.isupper():
            default = ast.Constant(constants[default.id])
        return ast.unparse(argument) + (f" = {ast.unparse(default)}" if default else "")

    given = node.args
    positional = [*given.posonlyargs, *given.args]
    defaults = [None] * (len(positional) - len(given.defaults)) + given.defaults
    parts = [part for part in map(shown, positional, defaults) if part != "self"]
    if given.vararg or given.kwonlyargs:
        parts += [f"*{shown(given.vararg) if given.vararg else ''}", *map(shown, given.kwonlyargs, given.kw_defaults)]
    if given.kwarg:
        parts.append(f"**{shown(given.kwarg)}")
    if omits_arguments and len(parts) > 1:
        parts = ["..."]
    start = f"async {name}(" if isinstance(node, ast.AsyncFunctionDef) else f"{name}("
    end = f") -> {ast.unparse(node.returns)}" if node.returns and node.name != "__init__" else ")"
    if len(text := start + ", ".join(parts) + end) > WIDTH:
        text = "\n".join([start, *(f"    {part}," for part in parts), end])
    return (
        "".join(
            f"@{decorator}\n" for decorator in map(ast.unparse, node.decorator_list) if "contextmanager" in decorator
        )
        + text
    )


def _docstring(node: ast.ClassDef | Function) -> Iterator[str]:
    # The function `ast.get_docstring` removes only the common indentation, so an example is still indented.
    paragraphs = (ast.get_docstring(node) or "").split("\n\n")
    for is_example, run in groupby(paragraphs, lambda paragraph: paragraph.startswith("    ")):
        if is_example:
            yield fenced("python", textwrap.dedent("\n\n".join(run)))
        else:
            yield from map(prose, run)


def _is_property(node: Function) -> bool:
    return any(ast.unparse(decorator).endswith("property") for decorator in node.decorator_list)


def _attribute_table(title: str, body: list[ast.stmt]) -> str:
    rows = [(f"`{name}`", kind and f"`{kind}`", meaning) for name, kind, meaning in _attributes(body) if name[0] != "_"]
    return table((title, "type", "meaning"), rows)


def _attributes(body: list[ast.stmt]) -> Iterator[tuple[str, str, str]]:
    """Yield the name, type and meaning of each property, and of each attribute with an annotation or a docstring."""
    for node, following in zip_longest(body, body[1:]):
        match following:
            case ast.Expr(ast.Constant(str(docstring))):
                meaning = prose(docstring)
            case _:
                meaning = ""
        match node:
            case ast.AnnAssign(ast.Name(name) | ast.Attribute(attr=name), annotation):
                yield name, ast.unparse(annotation), meaning
            case ast.Assign([ast.Attribute(attr=name)]) if meaning:
                yield name, "", meaning
            case ast.FunctionDef(returns=ast.expr() as returned) if _is_property(node):
                yield node.name, ast.unparse(returned).strip("'"), " ".join(_docstring(node))

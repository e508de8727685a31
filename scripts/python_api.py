"""Writes the methods and the types of `kraft.api` from the declarations of the routes; `scripts/check --fix` runs it.

A method has the name of its operation without the words Kafka and Kraft. The parts of its path and its body are
positional arguments, and its query parameters are keywords. The client's error codes are written too, because the
client can't import the server's.
"""

import keyword
import re
import subprocess
import sys
import textwrap
from pathlib import Path
from types import UnionType
from typing import Any, Final, get_args, get_origin

from msgspec import NODEFAULT, inspect

from api.http.openapi.field_texts import in_one_line, texts_of_fields
from api.http.openapi.schemas import structs_in
from api.http.protocol import errors, group_errors
from api.http.protocol.answers import Error
from api.http.protocol.media import JSON, MSGPACK, NDJSON
from api.http.routes import routes
from api.http.routing.path_templates import PATH_PARTS
from api.http.routing.route import Route, by_media_type
from api.http.streams.stream import HEARTBEAT_S

PACKAGE: Final = Path(__file__).resolve().parent.parent / "kraft_log"
GENERATED: Final = "Generated from the routes in api/http/ by `scripts/check --fix`: do not edit."
TYPES_HEAD: Final = f'''"""The bodies and the answers of `kraft.api`. Bytes are text in base64.

{GENERATED}
"""

from collections.abc import Mapping, Sequence
from typing import Any, Literal, NotRequired, TypedDict
'''
CODES_HEAD: Final = '''"""The values of `error_code` in the HTTP API's errors, for the client and the command line.

Generated from api/http/protocol/errors.py and group_errors.py by `scripts/check --fix`: do not edit.
"""

from typing import Final

'''
ERROR_CODES: Final = range(40_000, 60_000)
"""A status with two more digits. An error that has no such code repeats its status."""
ROUTES_HEAD: Final = f'''"""A method for each route, which builds its call.

{GENERATED}
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from kraft_log.core.protocol.calls import Call, build, has_fixed_start, route, segment

if TYPE_CHECKING:
    from kraft_log import api_types


class Routes:
    """docs/reference/routes.md lists the routes, and /docs of a node describes them."""
'''
OWN_NAMES: Final = {
    "listKraftConsumerLags": "list_topic_lags",
    "getKafkaAcls": "list_acls",
    "updatePartitionCountKafkaTopic": "update_partition_count",
}
"""Where the rule would give two methods one name, or an odd one."""
UNNAMED: Final = {"/console": "get_console"}
"""The routes that get a method although they are no operations of the OpenAPI document."""
SHAPE_KEYS: Final = 3
"""An answer is recognized by this many of its first required fields, so the previous release must send those."""
PROXY_PARAMETERS: Final = {"async"}
"""The query parameters that need a dialect, which never applies to this client."""
SIMPLE: Final[dict[type, str]] = {
    inspect.NoneType: "None",
    inspect.BoolType: "bool",
    inspect.IntType: "int",
    inspect.FloatType: "float",
    **dict.fromkeys((inspect.StrType, inspect.BytesType, inspect.DateTimeType, inspect.UUIDType), "str"),
    **dict.fromkeys((inspect.AnyType, inspect.RawType), "Any"),
}


class Types:
    """Writes annotations, and collects the TypedDicts that they name, each after those that it uses."""

    def __init__(self, in_bodies: set[type]) -> None:
        self.definitions: dict[str, str] = {}
        self._in_bodies = in_bodies

    def annotation(self, kind: inspect.Type, *, prefix: str = "", is_input: bool = False) -> str:
        def of(part: inspect.Type) -> str:
            return self.annotation(part, prefix=prefix, is_input=is_input)

        match kind:
            case inspect.Metadata():
                return of(kind.type)
            case inspect.StructType():
                return prefix + self._define(kind)
            case inspect.UnionType():
                return " | ".join(sorted(dict.fromkeys(map(of, kind.types)), key=lambda text: text == "None"))
            case inspect.CollectionType():
                return f"{'Sequence' if is_input else 'list'}[{of(kind.item_type)}]"
            case inspect.TupleType():
                return f"{'Sequence' if is_input else 'list'}[{' | '.join(dict.fromkeys(map(of, kind.item_types)))}]"
            case inspect.DictType():
                return f"{'Mapping' if is_input else 'dict'}[str, {of(kind.value_type)}]"
            case inspect.LiteralType():
                return f"Literal{list(kind.values)}"
            case inspect.EnumType():
                return f"Literal{[member.value for member in kind.cls]}"
        return SIMPLE[type(kind)]

    def _define(self, kind: inspect.StructType) -> str:
        name = kind.cls.__name__
        is_input = kind.cls in self._in_bodies
        if name in self.definitions:
            return name
        fields = {} if kind.tag_field is None else {kind.tag_field: f"Literal[{kind.tag!r}]"}
        for field in kind.fields:
            annotation = self.annotation(field.type, is_input=is_input)
            has_default = field.default is not NODEFAULT or field.default_factory is not NODEFAULT
            is_sent = has_default and not is_input and not kind.cls.__struct_config__.omit_defaults
            fields[field.encode_name] = annotation if field.required or is_sent else f"NotRequired[{annotation}]"
        texts = texts_of_fields(kind.cls)
        if all(key.isidentifier() and not keyword.iskeyword(key) for key in fields):
            lines = [f"class {name}(TypedDict):", *_docstring(vars(kind.cls).get("__doc__"), 4)]
            for key, annotation in fields.items():
                lines += [f"    {key}: {annotation}", *_docstring(texts.get(key), 4)]
        else:
            lines = [
                f"{name} = TypedDict({name!r}, {{{''.join(f'{key!r}: {text},' for key, text in fields.items())}}})"
            ]
            # In this form the keys can't have docstrings, so the type's docstring has their meanings.
            lines += _docstring("\n\n".join(f"`{key}`: {text}" for key, text in texts.items()), 0)
        self.definitions[name] = "\n".join(lines)
        return name


def _docstring(text: str | None, indent: int) -> list[str]:
    if not text:
        return []
    paragraphs = in_one_line(text).replace("\\", "\\\\").replace('"', "'").split("\n\n")
    wrapped = "\n\n".join(textwrap.fill(paragraph, 114 - indent) for paragraph in paragraphs)
    ending = "\n" if "\n" in wrapped else ""
    return [textwrap.indent(f'"""{wrapped}{ending}"""', " " * indent)]


def has_method(declared: Route) -> bool:
    return bool(declared.name) or declared.path in UNNAMED


def method_name(declared: Route) -> str:
    name = declared.name or UNNAMED[declared.path]
    return OWN_NAMES.get(name) or re.sub(r"(?<!^)(?=[A-Z])", "_", re.sub("Kafka|Kraft", "", name)).lower()


def _content(content: Any) -> tuple[str, Any]:
    """The media type that the method uses, and the type of its content. It is JSON wherever the route has that."""
    kinds = by_media_type(content)
    media_type = next((name for name in (JSON, NDJSON) if name in kinds), next(iter(kinds)))
    return media_type, bytes if media_type == NDJSON else kinds[media_type]


def _method(declared: Route, types: Types) -> str:
    def annotation(kind: Any) -> str:
        if isinstance(kind, UnionType):  # of structs without tags, which msgspec describes only one by one
            return " | ".join(map(annotation, get_args(kind)))
        return "bytes" if kind is bytes else types.annotation(inspect.type_info(kind), prefix="api_types.")

    path = declared.path.replace("{cluster_id}", "-")
    parts = re.findall(r"\{(\w+)\}", path)
    parameters = ["self", *(f"{part}: {_part_type(declared, part)}" for part in parts)]
    target = re.sub(r"\{(\w+)\}", r"{segment(\1)}", path)
    arguments = [f'{"f" * bool(parts)}"{declared.method} {target}"']
    all_query = () if declared.query is None else _fields(declared.query)
    query = [field for field in all_query if field.encode_name not in PROXY_PARAMETERS]
    if query:
        arguments.append("{" + ", ".join(f"{field.encode_name!r}: {_argument(field)}" for field in query) + "}")
    if declared.body is not None:
        media_type, kind = _content(declared.body)
        kind = bytes if media_type == MSGPACK else kind  # a call encodes only JSON by itself
        parameters.append(f"body: {annotation(kind)}{' | None = None' * declared.body_is_optional}")
        arguments += ["body=body", *[f"content_type={media_type!r}"] * (media_type != JSON)]
    parameters += ["*"] * bool(query)
    for field in query:
        text = types.annotation(field.type).removesuffix(" | None")
        parameters.append(f"{_argument(field)}: {text}{'' if field.required else ' | None = None'}")
    content = next(iter(declared.answers.values()))
    media_type, kind = (JSON, None) if content is None else _content(content)
    arguments += [f"accept={media_type!r}"] * (media_type != JSON)
    arguments += ["is_write=True"] * declared.changes_state + ["is_repeatable=False"] * (not declared.may_be_repeated)
    arguments += ["is_repeatable=has_fixed_start(last_event_id or offset, timestamp, until)"] * declared.is_stream
    arguments += _wait(declared, {field.encode_name for field in query})
    arguments.append(f"shapes={_answer_shapes(content)!r}")
    about = "" if "\n" in declared.about else declared.about
    return "\n".join(
        [
            f"    @route\n    def {method_name(declared)}({', '.join(parameters)}) -> Call[{annotation(kind)}]:",
            *_docstring(f"{declared.summary}\n\n{about}".strip(), 8),
            f"        return build({', '.join(arguments)})",
        ]
    )


def _answer_shapes(content: Any) -> tuple[str, ...] | None:
    """Return `Call.shapes` for a route with this answer."""
    by_type = {} if content is None else by_media_type(content)
    kinds = [kind for name, kind in by_type.items() if name.endswith(("/json", "+json"))]
    return None if bytes in kinds else tuple(dict.fromkeys(shape for kind in kinds for shape in _shapes(kind)))


def _shapes(kind: Any) -> list[str]:
    if isinstance(kind, UnionType):
        return [shape for member in get_args(kind) for shape in _shapes(member)]
    if get_origin(kind) is list:
        return [f"[]{shape}" for shape in _shapes(get_args(kind)[0])]
    described = inspect.type_info(kind)
    if not isinstance(described, inspect.StructType):
        return [f"<{kind.__name__}>"]
    sends_defaults = not kind.__struct_config__.omit_defaults
    keys = [described.tag_field] if described.tag_field else []
    keys += [
        field.encode_name
        for field in described.fields
        if field.required or (sends_defaults and field.default is not NODEFAULT)
    ]
    return [" ".join(keys[:SHAPE_KEYS])] if keys else ["", *(field.encode_name for field in described.fields)]


def _fields(kind: Any) -> tuple[inspect.Field, ...]:
    return getattr(inspect.type_info(kind), "fields", ())


def _argument(field: inspect.Field) -> str:
    return field.name + "_" * keyword.iskeyword(field.name)


def _part_type(declared: Route, part: str) -> str:
    if declared.path_values.get(part) == "-":
        return 'int | Literal["-"]'
    if part == "version":
        return "int | str"
    return "str" if PATH_PARTS[part].is_text else "int"


def _wait(declared: Route, query_names: set[str]) -> list[str]:
    """The `timeout` of a route that reads records is that of a long poll."""
    if declared.quota is None or "CONSUMER" not in declared.quota.name:
        return []
    if declared.is_stream:  # a healthy stream is silent only until its next heartbeat, and an endless one is a mistake
        return [f"wait_s=min({HEARTBEAT_S}, (timeout or 0) / 1000) if timeout or not max_records else {HEARTBEAT_S}"]
    if "timeout" in query_names:
        return ["wait_s=(timeout or 0) / 1000"]
    has_timeout = declared.has_json_body and any(field.name == "timeout" for field in _fields(declared.body))
    return ['wait_s=body.get("timeout", 0) / 1000'] * has_timeout


def _formatted(source: str) -> str:
    command = [sys.executable, "-m", "ruff", "format", "--stdin-filename", str(PACKAGE / "generated.py")]
    return subprocess.run(command, input=source, capture_output=True, text=True, check=True).stdout


def _error_codes() -> str:
    declared = {name: code for module in (errors, group_errors) for name, code in vars(module).items()}
    codes = sorted((code, name) for name, code in declared.items() if type(code) is int and code in ERROR_CODES)
    return CODES_HEAD + "".join(f"{name}: Final = {code}\n" for code, name in codes)


def generated() -> dict[Path, str]:
    """The files as they should be."""
    named = sorted(filter(has_method, routes()), key=method_name)
    assert len(set(map(method_name, named))) == len(named), "two routes would have one method"
    bodies = [kind for declared in named if declared.body and (kind := _content(declared.body)[1]) is not bytes]
    types = Types(set(structs_in(bodies)))
    types.annotation(inspect.type_info(Error))
    methods = [_method(declared, types) for declared in named]
    return {
        PACKAGE / "api_types.py": _formatted("\n\n".join([TYPES_HEAD, *types.definitions.values()])),
        PACKAGE / "core" / "protocol" / "error_codes.py": _error_codes(),
        PACKAGE / "core" / "protocol" / "routes.py": _formatted("\n\n".join([ROUTES_HEAD, *methods])),
    }


if __name__ == "__main__":
    for file, source in generated().items():
        file.write_text(source, encoding="utf-8")

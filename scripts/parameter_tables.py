"""Writes the tables of HTTP parameters from the OpenAPI document, which /docs shows too; `scripts/check --fix` runs it.

The page decides which tables it has: a comment such as `<!-- query of fetchRecords -->` or
`<!-- body of consumeRecords -->` names an operation, and the table follows it. To change a row, edit the docstring
under the field.
"""

import re
from functools import cache
from pathlib import Path
from typing import Any, Final

from api.http.openapi.document import Logins, make_document
from api.http.routes import routes
from metadata.integers import MAX_INT32

PAGE: Final = Path(__file__).resolve().parent.parent / "docs" / "reference" / "http-parameters.md"
TABLE: Final = re.compile(r"(?P<comment><!-- (?P<part>query|body) of (?P<operation>\w+) -->\n)(?:\n(?:\|.*\n)+)?")
ABOUT_UPGRADES: Final = re.compile(r" [A-Z][^.]* metadata version \d+\.")
"""A sentence that matters only until an upgrade is finished. /docs has it, and the manual describes a new cluster."""

Schema = dict[str, Any]


@cache
def _document() -> dict[str, Any]:
    return make_document(routes(), Logins(password=False, token=False, certificate=False, are_optional=True))


def _operation(name: str) -> dict[str, Any]:
    operations = {
        operation["operationId"]: operation for path in _document()["paths"].values() for operation in path.values()
    }
    found: dict[str, Any] = operations[name]
    return found


def _query_fields(operation: dict[str, Any]) -> dict[str, Schema]:
    return {
        parameter["name"]: {**parameter["schema"], "description": parameter.get("description")}
        for parameter in operation["parameters"]
        if parameter.get("in") == "query"
    }


def _body_fields(operation: dict[str, Any]) -> dict[str, Schema]:
    reference = operation["requestBody"]["content"]["application/json"]["schema"]["$ref"]
    fields: dict[str, Schema] = _document()["components"]["schemas"][reference.rpartition("/")[2]]["properties"]
    return fields


def _allowed(field: Schema) -> str:
    """Return the field's values or limits. The limits of the integer types are left out."""
    kind = field.get("anyOf", [field])[0]
    if "enum" in kind:
        return ", ".join(f"`{value}`" for value in kind["enum"])
    if "maxItems" in kind:
        return f"up to {kind['maxItems']:,} items"
    if kind.get("maximum", MAX_INT32) < MAX_INT32:
        return f"{kind['minimum']} to {kind['maximum']}"
    if kind.get("type") == "boolean":
        return "`true`, `false`"
    return ""


def _meaning(name: str, field: Schema) -> str:
    if not field.get("description"):
        raise ValueError(f"{PAGE.name} lists the field {name}, so write a docstring under its declaration")
    text = ABOUT_UPGRADES.sub("", " ".join(field["description"].split()))
    default = field.get("default", False)
    is_unset = default is False or default in ("", MAX_INT32)
    if is_unset:
        return text
    return f"{text} Default: `{'true' if default is True else default}`."


def _table(match: re.Match[str]) -> str:
    operation = _operation(match["operation"])
    is_query = match["part"] == "query"
    fields = _query_fields(operation) if is_query else _body_fields(operation)
    lines = [f"| {'parameter' if is_query else 'field'} | meaning | values |", "|---|---|---|"]
    lines += [f"| `{name}` | {_meaning(name, field)} | {_allowed(field)} |" for name, field in fields.items()]
    return match["comment"] + "\n" + "".join(f"{line}\n" for line in lines)


def filled() -> str:
    """Return the page as it should be. Raises ValueError if a listed field has no docstring."""
    return TABLE.sub(_table, PAGE.read_text(encoding="utf-8"))


if __name__ == "__main__":
    PAGE.write_text(filled(), encoding="utf-8")

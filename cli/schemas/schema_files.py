"""Turns a schema in a file into the body of a request. The files that a `.proto` imports become references."""

import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import click

from cli.terminal.failure import ExitCode, Failure
from kraft_log.api_types import RegisterSchemaRequest, SchemaReference
from kraft_log.core.access.saved_text import NotTextError, decode_text
from schemas.model import BUILT_IN_FILES, LATEST

TYPES_BY_ENDING: Final = {".avsc": "AVRO", ".avro": "AVRO", ".json": "JSON", ".proto": "PROTOBUF"}
_TOKEN: Final = re.compile(
    r"""//[^\n]*|/\*.*?\*/|\bimport\s*(?:public|weak)?\s*["'](?P<name>[^"'\n]+)["']|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'""",
    re.DOTALL,
)
"""Matches an import in a .proto file. It also matches comments and strings, so that imports inside them are skipped."""

Body = RegisterSchemaRequest
Resolve = Callable[[str, Body], int]
"""A function that takes an imported file's subject and schema, and returns the version that a reference should name."""


def read_text(file: Path) -> str:
    try:
        return decode_text(file.read_bytes())
    except FileNotFoundError:
        raise Failure(f"there is no file {file}", ExitCode.NOT_FOUND) from None
    except NotTextError as error:
        raise Failure(f"{file}, {error}") from None


def parse_reference(text: str) -> SchemaReference:
    """Parse `--reference`, which is `NAME=SUBJECT` for the latest version or `NAME=SUBJECT:VERSION`."""
    name, _, rest = text.rpartition("=")
    subject, _, version = rest.rpartition(":")
    if not version.isdecimal():
        subject = rest.removesuffix(":latest")
        version = str(LATEST)
    if not name or not subject:
        raise click.BadParameter(f"{text!r} must be NAME=SUBJECT or NAME=SUBJECT:VERSION.")
    return {"name": name, "subject": subject, "version": int(version)}


def body_of(
    file: Path,
    schema_type: str | None,
    references: Sequence[SchemaReference],
    folders: Sequence[Path],
    resolve: Resolve,
    *,
    folders_option: str = "-I",
) -> Body:
    """Return the request body that registers the schema in `file`.

    The imports of a .proto file are looked for in `folders`, then in the file's own folder, then in the working
    directory. Each import is passed to `resolve` and becomes a reference.
    `folders_option` is how the user gives `folders`, for an error.
    """
    kind = schema_type.upper() if schema_type else TYPES_BY_ENDING.get(file.suffix.lower())
    if kind is None:
        raise click.UsageError(f"{file} does not end in .avsc, .json or .proto: name its type with --type.")
    if kind != "PROTOBUF":
        return {"schema": read_text(file), "schemaType": kind, "references": list(references)}
    known: dict[str, SchemaReference | None] = {reference["name"]: reference for reference in references}

    def load(schema_file: Path) -> Body:
        text = read_text(schema_file)
        names = [name for found in _TOKEN.finditer(text) if (name := found["name"])]
        own = [reference_to(name, schema_file) for name in names if name not in BUILT_IN_FILES]
        return {"schema": text, "schemaType": kind, "references": own}

    def reference_to(name: str, importer: Path) -> SchemaReference:
        if name not in known:
            # None marks an import that is being loaded, so that a cycle of imports is noticed below.
            known[name] = None
            found = next(
                (path for folder in (*folders, file.parent, Path()) if (path := folder / name).is_file()), None
            )
            if found is None:
                raise Failure(
                    f"{importer} imports {name}, which is not found: name its folder with {folders_option}",
                    ExitCode.NOT_FOUND,
                )
            known[name] = {"name": name, "subject": name, "version": resolve(name, load(found))}
        if (reference := known[name]) is None:
            raise Failure(f"{name} imports itself, through {importer}")
        return reference

    return load(file)

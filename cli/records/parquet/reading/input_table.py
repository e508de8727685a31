"""Opens the files that `kraft produce --input parquet` is given."""

from collections.abc import Sequence
from contextlib import ExitStack

from cli.records.inputs.line_source import stdin_descriptor
from cli.records.parquet.columns import column_of
from cli.records.parquet.reading.input_file import InputFile, seekable
from cli.records.parquet.reading.input_paths import find_files, path_columns
from cli.records.producing.schema_encoding import SchemaEncoder


def open_files(arguments: Sequence[str], encoder: SchemaEncoder | None, cleanup: ExitStack) -> list[InputFile]:
    """Return the files of these paths, or else stdin. `encoder` is that of the values. Raise Failure."""
    if not arguments:
        return [InputFile(seekable(stdin_descriptor(), cleanup), "", {})]
    paths = find_files(arguments)
    kinds = {}
    if encoder is not None:
        types = encoder.types()
        fields = column_of(types, types.root).fields
        kinds = {
            name: column.kind
            for field, column in fields
            for name in (field.name, field.json_name)
            if name and column.kind != "any"
        }
    return [
        InputFile(seekable(path, cleanup), str(path), columns)
        for (path, _), columns in zip(paths, path_columns(paths, kinds), strict=True)
    ]

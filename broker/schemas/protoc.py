"""Runs protoc inside the worker process.

protoc sees only a folder with the one file that it compiles. It gets imported files as descriptors, never by path.
"""

import os
import re
import tempfile
from pathlib import Path
from typing import Final

from google.protobuf.descriptor_pb2 import FileDescriptorSet
from grpc_tools import _protoc_compiler

from schemas.errors import invalid_schema, shorten
from schemas.formats.protobuf_files import File
from schemas.formats.protobuf_schema import OWN_NAME

COMPLAINTS_MAX: Final = 5
_STANDARD_ERROR: Final = 2
_WHERE: Final = re.compile(rf"^.*{re.escape(OWN_NAME)}:(\d+):(\d+): ")


def compile_text(text: str, imports: list[File]) -> File:
    """Compile the text of a `.proto` file, and return its descriptor. `imports` has the files that it may import.

    Raises RegistryError(INVALID_SCHEMA) with protoc's error messages, or OSError.
    """
    with tempfile.TemporaryDirectory(prefix="kraft-protoc-") as name:
        folder = Path(name)
        (folder / "source").mkdir()
        (folder / "source" / OWN_NAME).write_text(text, encoding="utf-8")
        (folder / "imports").write_bytes(FileDescriptorSet(file=imports).SerializeToString())
        paths = {"proto_path": "source", "descriptor_set_in": "imports", "descriptor_set_out": "compiled"}
        arguments = ["protoc", *(f"--{option}={folder / path}" for option, path in paths.items()), OWN_NAME]
        if _run(arguments, folder / "complaints") != 0:
            raise invalid_schema(_explain((folder / "complaints").read_text(encoding="utf-8", errors="replace")))
        return FileDescriptorSet.FromString((folder / "compiled").read_bytes()).file[0]


def _run(arguments: list[str], complaints: Path) -> int:
    """Run protoc in this process and return its exit status. Its standard error goes to the file `complaints`."""
    former = os.dup(_STANDARD_ERROR)
    try:
        with complaints.open("wb") as file:
            os.dup2(file.fileno(), _STANDARD_ERROR)
            return int(_protoc_compiler.run_main([os.fsencode(argument) for argument in arguments]))
    finally:
        os.dup2(former, _STANDARD_ERROR)
        os.close(former)


def _explain(complaints: str) -> str:
    lines = [line for line in complaints.splitlines() if _WHERE.match(line) and " warning: " not in line]
    said = " ".join(_WHERE.sub(r"line \1, column \2: ", line) for line in lines[:COMPLAINTS_MAX]) or complaints.strip()
    hint = " Name each imported file in the references." if "was not found" in said else ""
    return shorten(said, 1000) + hint

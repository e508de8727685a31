"""Runs a node with bugs that a client sets off by naming them. Usage: `python -P planted_node.py ... -c FILE`.

The bugs are in functions that compiled modules call too, so the same file serves a checkout and an installed wheel.
"""

import os
import sys
from functools import wraps

from kraft_bundle.node_imports import import_node, run_node

PARSER_BUG_ID = b"bug-in-the-parse"
"""As a topic id."""


def plant(owner, name, trigger, kind=AssertionError):
    """Let a function raise if `trigger` is in the bytes or the text of one of its arguments."""
    function = getattr(owner, name)

    @wraps(function)
    def with_bug(*arguments, **keywords):
        for argument in arguments:
            is_bytes = isinstance(argument, bytes | bytearray | memoryview)
            if trigger in (bytes(argument) if is_bytes else repr(argument).encode()):
                raise kind(f"planted in {name}")
        return function(*arguments, **keywords)

    setattr(owner, name, with_bug)


def main():
    plant(os, "pwrite", b"assertion-below-append")
    plant(os, "pwrite", b"error-below-append", KeyError)
    import_node()
    from aiohttp import web  # noqa: PLC0415 - a node imports it late too

    from api.http.protocol import json_guard  # noqa: PLC0415 - only importable now
    from api.kafka import metadata  # noqa: PLC0415 - as above
    from wire import decoding  # noqa: PLC0415 - as above

    plant(decoding, "uuid_of", PARSER_BUG_ID)
    plant(json_guard, "decode_records", b"bug-in-parser")
    plant(web.RequestHandler, "data_received", b"bug-in-library")
    create_missing = metadata._create_missing

    async def create_with_bug(*arguments):
        assert "bug-in-task" not in repr(arguments), "planted in a task"
        return await create_missing(*arguments)

    metadata._create_missing = create_with_bug
    return run_node(sys.argv[sys.argv.index("-c") :])


if __name__ == "__main__":
    sys.exit(main())

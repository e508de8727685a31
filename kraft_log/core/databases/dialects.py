"""The kinds of databases that Kraft works in, and the SQL that differs between them."""

import re
from typing import Final, Literal

Dialect = Literal["postgresql", "sqlite"]

NOW_MS: Final[dict[Dialect, str]] = {
    "postgresql": "CAST(extract(epoch FROM statement_timestamp()) * 1000 AS BIGINT)",
    "sqlite": "CAST((julianday('now') - 2440587.5) * 86400000 AS BIGINT)",
}
"""The present time in ms since 1970. Only the database's clock is used, so those of the processes need not agree."""


def check_dialect(name: str) -> Dialect:
    """Return the name of a database's kind, or raise ValueError if it is not supported."""
    for dialect in NOW_MS:
        if dialect == name:
            return dialect
    raise ValueError(f"Kraft's tables work with 'postgresql' and 'sqlite', not with {name!r}")


def prefix_of(schema: str | None) -> str:
    """Return what stands before the name of a table in this schema of PostgreSQL.

    Signs are written as code points, because the libraries take a colon or a percent sign for a parameter.
    """
    if schema is None:
        return ""
    escaped = re.sub(r"\W", lambda sign: f"\\+{ord(sign[0]):06X}", schema)
    return f'"{schema}".' if escaped == schema else f'U&"{escaped}".'


def as_parameter(prefix: str) -> str:
    """Return a result of `prefix_of` as PostgreSQL's functions want it, which know no code points."""
    return re.sub(r"\\\+(\w{6})", lambda code: chr(int(code[1], 16)).replace('"', '""'), prefix.removeprefix("U&"))
